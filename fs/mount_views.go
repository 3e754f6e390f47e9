package fs

import (
	"strings"
	"syscall"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

// MountView is one set of rules by which a mount shows the tree. A lock is the same lock through
// every mount view.
type MountView uint8

const (
	ViewLock  MountView = iota // a plain open takes a lock that follows from its access mode
	ViewPosix                  // a plain open takes no lock, and each write commits at once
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

// String returns the name of the mount view.
func (v MountView) String() string { return rulesByMountView[v].name }

// mountViewRules are the rules of one mount view.
type mountViewRules struct {
	name string
	ioc  ioc.View

	// lock that a plain open takes, by access mode: O_RDONLY, O_WRONLY, O_RDWR
	openModes [3]queue.Mode
	busyErrno syscall.Errno // of an open with O_NONBLOCK whose lock is busy
	// each write commits at once to the newest value, without a lock; false: writes go to a draft
	isWriteThrough   bool
	hasUnlinkedFiles bool // a file can be removed while it is open
	hasLinks         bool // links can be made, and symbolic links are followed
	// a name like orders@ex asks for something of orders, unless a file has this very name
	hasAliases bool
	// DIR/.lock is the lock file of the directory, even if the tree has an entry with this name
	hasLockFiles bool

	truncate truncation // O_TRUNC and truncate(2)

	// size that every value has, filled up with zeros; 0: values have their own sizes
	fixedSize int
	fullErrno syscall.Errno // of a write beyond the limit of a value
	// a write across the limit writes the part that fits; false: it writes nothing
	writesPartly  bool
	pollsBlocking bool // poll(2) reports a blocked request as POLLIN, and nothing else
	// the root contains only directories ("domains"), these only files, and there is no rename
	hasDomains bool
}

// truncation says how a mount view truncates files.
type truncation uint8

const (
	// O_TRUNC and ftruncate(2) go to the draft, truncate(2) by path is EACCES
	truncateInBuffer    truncation = iota
	truncateImmediately            // each commits at once
	ignoreTruncate                 // all are ignored, as by dlmfs_file_setattr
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
	ViewDlmfs: { // as Linux's fs/ocfs2/dlmfs/dlmfs.c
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

// Limits of names in the view dlmfs, including a terminating zero.
const (
	dlmfsDomainLen = 64 // O2NM_MAX_NAME_LEN
	dlmfsLockLen   = 32 // USER_DLM_LOCK_ID_MAX_LEN
)

// checkNewName returns the error for a name that the mount view does not allow to be made. inRoot
// says whether it is made in the root.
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

// shownValue returns a value as the mount view shows it.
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
