// Package mountuse determines whether any process still uses the mounts of a previous daemon.
//
// A process may keep working under its locks after the daemon that granted them is gone, because
// the mount was detached or the daemon was killed. That daemon's session must then not be closed
// early. Each daemon saves its mounts in a [Record], and the next daemon passes it to
// [CanCloseSessions]. An open file keeps its mount alive, so the package looks for processes that
// have files open on these mounts.
//
// A record can be out of date, because the data directory may be a copy or may have been rolled
// back. It therefore vouches only for the instances that it lists, and a matching mount ID and
// device number are never enough to abort a mount.
//
// The scan misses files that are in transit through a Unix socket, and those of a thread with its
// own descriptor table. The kernel's list of FUSE connections covers these cases: a mount that
// still exists has a user.
package mountuse

import (
	"bytes"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/fusectl"
	"github.com/lockfs/lockfs/fs/mountinfo"
)

// A Record lists the mounts that processes on this host may still be using. These are one daemon's
// own mounts, plus any earlier mounts that were still in use when that daemon started.
type Record struct {
	BootID string  `json:"boot_id"` // the boot during which the mounts were made; see BootID
	Mounts []Mount `json:"mounts"`
	// Runs holds the IDs of the daemon instances that this Record fully covers (see
	// lockd.Host.InstanceID). Any mount of theirs that may still be in use is listed in Mounts.
	// Version 0.6 and earlier leave Runs empty.
	Runs      []uint32 `json:"runs,omitempty"`
	Directory string   `json:"directory,omitempty"` // device and inode of the data directory
}

// SetDirectory stores the identity of the data directory in r. The caller must have locked the
// directory, which proves that no other daemon is using it.
//
// If r names a different directory, this one may be a copy, and the original's daemon may still be
// running. FindUsers must not abort that daemon's mounts. SetDirectory prevents this by clearing
// each Mount.Serial, without which a mount is never aborted.
func (r *Record) SetDirectory(path string) error {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	if directory := fmt.Sprintf("%d:%d", st.Dev, st.Ino); directory != r.Directory {
		r.Directory = directory
		for i := range r.Mounts {
			r.Mounts[i].Serial = 0
		}
	}
	return nil
}

// Mount identifies one of a daemon's mounts.
type Mount struct {
	Path   string `json:"path"`
	ID     uint64 `json:"id"`               // mount ID, as in mountinfo
	Dev    uint64 `json:"dev"`              // device number (st_dev) of the files in it
	Others bool   `json:"others"`           // other users may use it (allow_other)
	Serial uint64 `json:"serial,omitempty"` // see serialOf; 0 if unknown
}

// MountOf identifies the mount whose root is path. It sends no request to the mount's daemon, so it
// cannot hang.
func MountOf(path string) (Mount, error) {
	var st unix.Statx_t
	flags := unix.AT_STATX_DONT_SYNC | unix.AT_NO_AUTOMOUNT | unix.AT_SYMLINK_NOFOLLOW
	if err := unix.Statx(unix.AT_FDCWD, path, flags, unix.STATX_MNT_ID, &st); err != nil {
		return Mount{}, &fs.PathError{Op: "statx", Path: path, Err: err}
	}
	dev := unix.Mkdev(st.Dev_major, st.Dev_minor)
	return Mount{Path: path, ID: st.Mnt_id, Dev: dev, Serial: serialOf(dev)}, nil
}

// serialOf returns a number that distinguishes a FUSE file system from later ones with the same
// device number, or 0 if sysfs is not available. The kernel reuses mount IDs and device numbers
// immediately, and has unique mount IDs only since Linux 6.8. But each FUSE file system gets a
// directory in sysfs, and the inode numbers there keep increasing.
func serialOf(dev uint64) uint64 {
	var st unix.Stat_t
	if unix.Stat(fmt.Sprintf("/sys/class/bdi/%d:%d", unix.Major(dev), unix.Minor(dev)), &st) != nil {
		return 0
	}
	return st.Ino
}

// BootID returns the ID of the machine's current boot.
func BootID() (string, error) {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(b)), err
}

// Users are the processes that have files of a mount open or mapped.
type Users struct {
	PIDs   []int
	Hidden int // the number of possible users that we lack permission to inspect
	// HasInvisible is true if the mount is in use by a process that /proc does not show, because of
	// hidepid or because the process is in another PID namespace.
	HasInvisible bool
}

func (u Users) exist() bool { return len(u.PIDs)+u.Hidden > 0 || u.HasInvisible }

// String describes one of the processes that use the mount, for log messages.
func (u Users) String() string {
	switch {
	case len(u.PIDs) > 0:
		comm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", u.PIDs[0]))
		return fmt.Sprintf("pid %d (%s)", u.PIDs[0], bytes.TrimSpace(comm))
	case u.Hidden > 0:
		return fmt.Sprintf("%d processes that cannot be inspected", u.Hidden)
	case u.HasInvisible:
		return "a process that /proc does not show"
	}
	return "nobody"
}

// CanCloseSessions reports whether the sessions of the recorded instances can be closed
// immediately. It also returns the reason for its verdict, and the mounts that are still in use.
// bootID is the current boot ID. findUsers is FindUsers, except in tests.
func CanCloseSessions(r Record, bootID string, findUsers func([]Mount) (Users, error)) (canEnd bool, reason string, inUse []Mount) {
	if r.BootID == "" && len(r.Mounts) == 0 {
		return true, "it had no mount yet", nil
	}
	if r.BootID != bootID && r.BootID != "" && bootID != "" { // an unreadable ID proves nothing
		return true, "the machine has rebooted since", nil
	}

	for _, m := range r.Mounts {
		users, err := findUsers([]Mount{m})
		switch {
		case err != nil:
			reason = fmt.Sprintf("cannot tell which processes have %s open (%v)", m.Path, err)
		case users.exist():
			reason = fmt.Sprintf("%s may still be using the old mount at %s", users, m.Path)
		default:
			continue
		}
		inUse = append(inUse, m)
	}
	if len(inUse) > 0 {
		return false, reason, inUse
	}
	return true, "nobody has its mounts open", nil
}

// FindUsers finds the processes that may still be using the mounts of previous daemons.
//
// It first unmounts any mounts that have no daemon and are not in use. If some mounts remain, it
// scans all processes. A remaining mount with no visible user must be in use by a process that
// /proc hides, so FindUsers sets Users.HasInvisible.
func FindUsers(mounts []Mount) (Users, error) {
	var left []Mount
	for _, m := range mounts {
		unmountDead(m)
		if stillExists(m) {
			left = append(left, m)
		}
	}

	users, err := scanProcesses(left, maxReads)
	if err == nil && !users.exist() {
		// Check again, because the last file may have been closed during the scan.
		users.HasInvisible = slices.ContainsFunc(left, stillExists)
	}
	return users, err
}

// stillExists reports whether a previous daemon's mount still exists in the kernel, even after a
// lazy unmount.
func stillExists(m Mount) bool { return fusectl.Exists(unix.Minor(m.Dev)) && !isReused(m) }

// unmountDead unmounts a mount whose daemon is gone, unless a process in this mount namespace is
// using it.
func unmountDead(m Mount) {
	now, err := MountOf(m.Path)
	if err != nil || now.ID != m.ID || now.Dev != m.Dev {
		return
	}
	answered, err := statfs(m.Path)
	// The old daemon may have released the data directory while one of its threads is still stuck
	// on its own mount.
	if !answered && abort(m) {
		_, err = statfs(m.Path)
	}
	if err == unix.ENOTCONN {
		// This fails with EBUSY if the mount is in use, and with EPERM for unprivileged users.
		_ = unix.Unmount(m.Path, unix.UMOUNT_NOFOLLOW)
	}
}

// statfsTimeout is how long the daemon of a live mount may take to respond.
const statfsTimeout = time.Second

// statfs calls statfs(2) on a mount. The first result is false if the mount's daemon did not
// respond within statfsTimeout.
func statfs(path string) (answered bool, err error) {
	answer := make(chan error, 1)
	go func() {
		var st unix.Statfs_t
		answer <- unix.Statfs(path, &st)
	}()
	select {
	case err := <-answer:
		return true, err
	case <-time.After(statfsTimeout):
		return false, nil
	}
}

// abort aborts the FUSE connection of a recorded mount, so that every request waiting for its
// daemon fails with ECONNABORTED. It returns false if that fails, or if the mount may belong to
// another daemon. The mount then remains, and counts as in use.
func abort(m Mount) bool {
	f, err := fusectl.OpenAbortSwitch(unix.Minor(m.Dev))
	if err != nil {
		return false
	}
	defer f.Close()

	// Check the serial number only after opening the abort file. An open file stays tied to its
	// connection, so it cannot abort a later mount that reuses the number.
	if m.Serial == 0 || m.Serial != serialOf(m.Dev) {
		return false
	}
	slog.Warn("aborting the unresponsive mount of this host's previous daemon", "mountpoint", m.Path)
	_, err = f.WriteString("1")
	return err == nil
}

// isReused reports whether the device number of a previous daemon's mount has been given to
// another, live mount. The kernel reuses a number only after the old mount is gone, so this proves
// that no files are open there.
//
// A live mount at the same path does not count, because the previous daemon may still be serving
// it. That is possible if our data directory is a copy of that daemon's.
func isReused(earlier Mount) bool {
	mounts, _ := mountinfo.Read()
	mounts = slices.DeleteFunc(mounts, func(m mountinfo.Mount) bool { return m.Dev != earlier.Dev })
	if slices.ContainsFunc(mounts, func(m mountinfo.Mount) bool { return m.Point == earlier.Path }) {
		return false
	}
	for _, m := range mounts {
		if answered, err := statfs(m.Point); answered && err == nil {
			return true
		}
	}
	return false
}
