package fs

import (
	"strings"
	"syscall"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

// MountView selects the rules by which a mount presents the tree. All mount views share the same
// locks.
type MountView uint8

const (
	ViewLock  MountView = iota // a plain open takes a lock according to its access mode
	ViewPosix                  // a plain open takes no lock, and writes commit immediately
	ViewDlmfs                  // like the kernel's dlmfs, for libo2dlm
)

// ParseMountView returns the mount view with that name.
func ParseMountView(name string) (MountView, bool) {
	for v := range rulesByMountView {
		if rulesByMountView[v].name == name {
			return MountView(v), true
		}
	}
	return 0, false
}

func (v MountView) String() string { return rulesByMountView[v].name }

// mountViewRules describes the behavior that differs between mount views.
type mountViewRules struct {
	name string
	ioc  ioc.View

	// openModes gives the lock mode that a plain open takes with each access mode: O_RDONLY,
	// O_WRONLY and O_RDWR.
	openModes [3]queue.Mode
	busyErrno syscall.Errno // returned by an open with O_NONBLOCK if the lock is busy
	// isWriteThrough means that each write is committed immediately and needs no lock. Otherwise
	// writes go to the handle's write buffer.
	isWriteThrough   bool
	hasUnlinkedFiles bool // a file can be removed while it is open
	hasLinks         bool // links can be created, and symbolic links are followed
	// hasAliases means that a name like orders@ex is an alias of orders, unless a file has exactly
	// that name.
	hasAliases bool
	// hasLockFiles means that DIR/.lock is the directory's lock file, even if the tree has an entry
	// with that name.
	hasLockFiles bool

	truncate truncation // O_TRUNC and truncate(2)

	// fixedSize, if not 0, is the apparent size of every value. Shorter values are padded with
	// zeros.
	fixedSize int
	fullErrno syscall.Errno // returned by a write beyond a value's size limit
	// writesPartly means that a write that would exceed the size limit stores the part that fits,
	// instead of failing.
	writesPartly  bool
	pollsBlocking bool // poll(2) reports POLLIN only while the lock blocks a request
	// hasDomains means that the tree has two levels, as in dlmfs: the root contains only
	// directories ("domains"), and these contain only files. Nothing can be renamed.
	hasDomains bool
}

// truncation says how a mount view truncates files.
type truncation uint8

const (
	// truncateInBuffer applies O_TRUNC and ftruncate(2) to the write buffer. truncate(2) by path
	// fails with EACCES.
	truncateInBuffer    truncation = iota
	truncateImmediately            // each truncation is committed immediately
	ignoreTruncate                 // truncations are ignored, as in dlmfs_file_setattr
)

var rulesByMountView = [...]mountViewRules{
	ViewLock: {
		name: "lock", ioc: ioc.ViewLock,
		hasAliases:   true,
		hasLockFiles: true,
		openModes:    [3]queue.Mode{queue.None, queue.PW, queue.EX},
		busyErrno:    syscall.EAGAIN,
		truncate:     truncateInBuffer,
		fullErrno:    syscall.EFBIG,
	},
	ViewPosix: {
		name: "posix", ioc: ioc.ViewPosix,
		busyErrno:        syscall.EAGAIN,
		isWriteThrough:   true,
		hasUnlinkedFiles: true,
		hasLinks:         true,
		truncate:         truncateImmediately,
		fullErrno:        syscall.EFBIG,
	},
	ViewDlmfs: { // matches Linux's fs/ocfs2/dlmfs/dlmfs.c
		name: "dlmfs", ioc: ioc.ViewDlmfs,
		hasAliases:    true,
		hasLockFiles:  true,
		openModes:     [3]queue.Mode{queue.PR, queue.EX, queue.EX},
		busyErrno:     syscall.ETXTBSY,
		truncate:      ignoreTruncate,
		fixedSize:     64, // DLM_LVB_LEN
		fullErrno:     syscall.ENOSPC,
		writesPartly:  true,
		pollsBlocking: true,
		hasDomains:    true,
	},
}

// Name length limits in the dlmfs view, including the terminating NUL.
const (
	dlmfsDomainLen = 64 // O2NM_MAX_NAME_LEN
	dlmfsLockLen   = 32 // USER_DLM_LOCK_ID_MAX_LEN
)

// checkNewName returns an error if the mount view does not allow creating a file or directory with
// this name. inRoot is true if the parent is the root directory.
func (r *mountViewRules) checkNewName(name string, dir, inRoot bool) syscall.Errno {
	switch {
	case !r.hasDomains:
		return 0
	case dir && !inRoot:
		return syscall.EPERM
	case !dir && inRoot:
		return syscall.EACCES
	case dir && len(name) >= dlmfsDomainLen:
		return syscall.EINVAL
	case !dir && (len(name) >= dlmfsLockLen || strings.HasPrefix(name, "$")):
		return syscall.EINVAL
	}
	return 0
}

// shownValue returns a value as this mount view presents it. If the view has a fixedSize, the value
// is padded or truncated to that size, and an invalid value is treated as empty.
func (r *mountViewRules) shownValue(value []byte, invalid bool) []byte {
	switch {
	case r.fixedSize == 0:
		return value
	case invalid:
		return nil
	case len(value) >= r.fixedSize:
		return value[:r.fixedSize]
	}
	shown := make([]byte, r.fixedSize)
	copy(shown, value)
	return shown
}

// shownSize returns the size that the mount view shows for a value of n bytes.
func (r *mountViewRules) shownSize(n int) uint64 {
	if r.fixedSize != 0 {
		return uint64(r.fixedSize)
	}
	return uint64(n)
}
