package fs

import (
	"context"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// The kernel lets rename(2) succeed without sending a request if both names resolve to the same
// inode. That happens if another host performs the same rename between the kernel's lookups of the
// old and the new name. Both hosts would then believe that they had moved the file.
//
// The kernel holds the old directory's lock throughout, and invalidating the old name needs that
// lock. The race is therefore possible only while that invalidation is pending. During that time, a
// LOOKUP for rename(2) returns a stand-in: a different, uncached inode with the same attributes.
// The kernel then sends RENAME, which contains only names, and the log decides who wins.
//
// A LOOKUP does not say which system call it serves, so a caller that the daemon cannot inspect gets
// a stand-in too. Any other call goes on to use that inode, usually with a GETATTR for its
// permission check. Unlike the LOOKUP, such a request holds no directory lock. It can wait for the
// invalidation and fail with ESTALE, after which the kernel repeats the call and finds the real
// node. Looking into /proc only saves that detour, which inotify_add_watch(2) and O_PATH lack.

// needsStandIn reports whether a LOOKUP that found n must return a temporary inode (a stand-in)
// instead of n. That is the case if the caller may be in rename(2) and the kernel may still have
// a former name of n cached. The source and the target could then both resolve to n, and the kernel
// would report success without sending RENAME.
func (fr *freshness) needsStandIn(h *fuse.InHeader, view *state.View, n *state.Node) bool {
	if !fr.kernelCache.HasHandled(view.Index()) {
		fr.host.AwaitObservers(func() { fr.park(h) })
	}
	if !fr.kernelCache.MayHaveFormerName(n) {
		return false
	}
	fr.park(h)
	isInRename, known := process.IsInRename(h.Pid)
	return isInRename || !known
}

// A stand-in is a temporary inode that a LOOKUP returns during rename(2), in place of a node that
// has just moved. Without it, both names could resolve to the same inode, and the kernel would skip
// the RENAME.
//
// A stand-in's node ID consists of:
//
//   - the flags stagedBit, which marks all temporary inodes, and standInBit;
//   - a counter, because both names in one rename(2) may need a stand-in;
//   - the real inode number, in the lowest standInInoBits bits.
const (
	standInBit     = 1 << 59
	standInInoBits = 47
	standInInoMask = 1<<standInInoBits - 1
)

func isStandIn(node uint64) bool { return isStaged(node) && node&standInBit != 0 }

// refuseStandIn returns ESTALE for a request on a stand-in, a temporary inode that replaces a
// recently moved node during rename(2). Such a request occurs when the kernel tries to follow a
// path through the stand-in, or the caller was not in rename(2) after all.
//
// The kernel retries only once after ESTALE, so the retry must find the real node. refuseStandIn
// therefore first waits until the node's old name has been invalidated, after which LOOKUP stops
// returning stand-ins.
func (fr *freshness) refuseStandIn(h *fuse.InHeader) fuse.Status {
	fr.park(h)
	// Limit the wait, because the caller may hold the directory lock that the invalidations need.
	limit, cancel := context.WithTimeout(context.Background(), invalidationTimeout)
	defer cancel()
	fr.invalidations.Wait(fr.kernelCache.LastMove(), limit.Done(), invalidationTimeout)
	return fuse.Status(syscall.ESTALE)
}
