// This file tells the host what an open requests its lock for, which decides whether `lockfs drain`
// serves it.

package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// hasOutputFlags reports whether the flags of a plain open(2) make it output.
func hasOutputFlags(flags int) bool {
	switch flags & unix.O_ACCMODE {
	case unix.O_WRONLY:
		return true
	case unix.O_RDWR:
		return flags&(unix.O_APPEND|unix.O_EXCL) != 0
	}
	return false
}

// isOutputOpen reports whether a plain OPEN is output. Its flags lack O_EXCL, which only MKNOD finds.
func (fo *fileOpener) isOutputOpen(in *fuse.OpenIn) bool {
	return hasOutputFlags(int(in.Flags)) || fo.scratchFiles.hasCreation(in.NodeId, in.Pid)
}

func (o openRequest) purpose() lockd.Purpose {
	// These are the options of a leader in the manual's protocol.md.
	hasLeaderGrace := o.grace == ioc.LeaderGrace || o.grace > lockd.NoticeGrace
	switch {
	case o.isOutput:
		return lockd.ForOutput
	case o.keyUse == alias.TermKey, o.feedID != 0 && hasLeaderGrace:
		return lockd.ForLeadership
	}
	return lockd.ForWork
}

// checkCreationInDrain returns lockd.ErrDraining if a MKNOD is part of an open(2) whose lock the drain
// would refuse.
func (nc *nameChanger) checkCreationInDrain(h *fuse.InHeader) error {
	nc.park(h)
	flags, isKnown := process.OpenFlags(h.Pid)
	access := flags & unix.O_ACCMODE
	if !isKnown || access > unix.O_RDWR || nc.rules.openModes[access] == queue.None {
		return nil
	}
	if nc.mountView != ViewLock {
		flags &^= unix.O_EXCL // as in isOutputOpen, because only the lock view has scratch files
	}
	if hasOutputFlags(flags) {
		return nil
	}
	return nc.host.CheckNewcomer(nc.call(h, nil))
}
