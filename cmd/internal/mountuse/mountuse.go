// Package mountuse finds out whether processes still use the mounts of an earlier run of the
// daemon.
//
// A process may go on working under its locks after the daemon that gave them has ended: its mount
// was detached, or the daemon was killed. Then the session of that run must not be ended early.
// Each run records its mounts in a [Record], and the next run calls [CanEndSessions] with it. A
// file keeps its mount alive, so the package looks for processes with files of these mounts.
//
// A record can be out of date, because the data directory may be a copy or may have been rolled
// back. It therefore vouches only for the runs that it names, and the numbers of a recorded mount
// never suffice to abort one.
//
// Files that are passed through a socket at that moment, and those of a thread that shares no
// descriptors with its process, are not found. For these the kernel's list of FUSE connections
// decides: a mount that still exists has a user.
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

// Record lists the mounts of a run, and those of earlier runs that were still in use when it
// started.
type Record struct {
	BootID string  `json:"boot_id"` // of the machine, see BootID
	Mounts []Mount `json:"mounts"`
	// the runs, by lockd.Host.RunNumber, that have no mount in use other than these; version 0.6
	// and earlier name none
	Runs      []uint32 `json:"runs,omitempty"`
	Directory string   `json:"directory,omitempty"` // device and inode of the data directory
}

// SetDirectory names the data directory that the record is in, which the caller has locked. That
// lock proves that the recorded daemons have exited, but only if they used this very directory. In a
// copy, the mounts lose their serial numbers, so that FindUsers never aborts them.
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

// Mount is one mount of a run.
type Mount struct {
	Path   string `json:"path"`
	ID     uint64 `json:"id"`               // mount ID, as in mountinfo
	Dev    uint64 `json:"dev"`              // device number (st_dev) of the files in it
	Others bool   `json:"others"`           // other users may use it (allow_other)
	Serial uint64 `json:"serial,omitempty"` // see serialOf; 0: unknown
}

// MountOf returns the mount whose root is path. It asks the kernel only, not the daemon that serves
// the mount.
func MountOf(path string) (Mount, error) {
	var st unix.Statx_t
	flags := unix.AT_STATX_DONT_SYNC | unix.AT_NO_AUTOMOUNT | unix.AT_SYMLINK_NOFOLLOW
	if err := unix.Statx(unix.AT_FDCWD, path, flags, unix.STATX_MNT_ID, &st); err != nil {
		return Mount{}, &fs.PathError{Op: "statx", Path: path, Err: err}
	}
	dev := unix.Mkdev(st.Dev_major, st.Dev_minor)
	return Mount{Path: path, ID: st.Mnt_id, Dev: dev, Serial: serialOf(dev)}, nil
}

// serialOf returns a number that tells a FUSE file system from later ones with the same device
// number, or 0 if sysfs is not available. The kernel reuses mount IDs and device numbers
// immediately, and has unique mount IDs only since Linux 6.8. But each FUSE file system gets a
// directory in sysfs, whose inode numbers count upward.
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
	Hidden int // number of processes that may have one, but that this process may not inspect
	// a process has one that /proc does not show: hidepid hides it, or it is in another PID
	// namespace
	HasInvisible bool
}

func (u Users) exist() bool { return len(u.PIDs)+u.Hidden > 0 || u.HasInvisible }

// String names the first process.
func (u Users) String() string {
	switch {
	case len(u.PIDs) > 0:
		comm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", u.PIDs[0]))
		return fmt.Sprintf("pid %d (%s)", u.PIDs[0], bytes.TrimSpace(comm))
	case u.Hidden > 0:
		return fmt.Sprintf("%d processes that this one may not look at", u.Hidden)
	case u.HasInvisible:
		return "a process that /proc does not show"
	}
	return "nobody"
}

// CanCloseSessions reports whether the sessions of the recorded runs can end at once. It returns the
// reason either way, and the mounts that are still in use. bootID is the current one; findUsers is
// FindUsers, or a replacement in tests.
func CanCloseSessions(r Record, bootID string, findUsers func([]Mount) (Users, error)) (canEnd bool, reason string, inUse []Mount) {
	if r.BootID == "" && len(r.Mounts) == 0 {
		return true, "it had no mount yet", nil
	}
	if r.BootID != bootID && r.BootID != "" && bootID != "" { // an ID that was not readable proves nothing
		return true, "the machine was booted since", nil
	}
	for _, m := range r.Mounts {
		users, err := findUsers([]Mount{m})
		switch {
		case err != nil:
			reason = fmt.Sprintf("cannot tell which processes have %s open (%v)", m.Path, err)
		case users.exist():
			reason = fmt.Sprintf("%s may still work in the old mount of %s", users, m.Path)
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

// FindUsers finds the processes that may still use the mounts of earlier runs.
//
// It first unmounts the mounts that have neither a daemon nor users, and searches all processes
// only if some mounts remain. If a mount remains although no process was found, its user is unseen.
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
		// checked again: the last file may have been closed meanwhile
		users.HasInvisible = slices.ContainsFunc(left, stillExists)
	}
	return users, err
}

// stillExists reports whether a mount of an earlier run still exists.
func stillExists(m Mount) bool { return fusectl.Exists(unix.Minor(m.Dev)) && !isReused(m) }

// unmountDead unmounts a mount without a daemon, if no process in this mount namespace uses it.
func unmountDead(m Mount) {
	now, err := MountOf(m.Path)
	if err != nil || now.ID != m.ID || now.Dev != m.Dev {
		return
	}
	answered, err := statfs(m.Path)
	// the rest of the old daemon has released the data directory, but waits for its own mount
	if !answered && abort(m) {
		_, err = statfs(m.Path)
	}
	if err == unix.ENOTCONN {
		// fails with EBUSY if it is used, and with EPERM for ordinary users
		_ = unix.Unmount(m.Path, unix.UMOUNT_NOFOLLOW)
	}
}

// statfsTimeout is the time within which the daemon of a live mount answers.
const statfsTimeout = time.Second

// statfs calls statfs(2) for a mount. answered is false if the daemon did not answer within
// answerTime.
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

// abort ends the connection of a recorded mount, so that every request that waits for its daemon
// fails with ECONNABORTED. It returns false if it cannot, or if the mount may be another daemon's.
// The mount then stays, and counts as used.
func abort(m Mount) bool {
	f, err := fusectl.OpenAbortSwitch(unix.Minor(m.Dev))
	if err != nil {
		return false
	}
	defer f.Close()
	// Checked last, because an open switch never acts on a later connection.
	if m.Serial == 0 || m.Serial != serialOf(m.Dev) {
		return false
	}
	slog.Warn("aborting the unresponsive mount of this host's previous daemon", "mountpoint", m.Path)
	_, err = f.WriteString("1")
	return err == nil
}

// isReused reports whether a live mount has the device number of an earlier one. The kernel reuses
// a number only when no file of the earlier mount is open. A live mount at the same path does not
// count: it may be the earlier mount itself, if the data directory is a copy.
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
