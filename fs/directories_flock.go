package fs

import (
	"path"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/time/rate"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// The kernel handles flock(2) on a directory without the daemon, so every host would grant it.
// Package dirflock prevents that while the directory is open. This file decides for which opens.

// listingFlags are the flags that glibc's opendir(3), ls(1) and find(1) pass. Such opens are exempt,
// because blocking flock(2) takes several times as long as listing a small directory.
const listingFlags = syscall.O_DIRECTORY | syscall.O_NONBLOCK

// opensLockspace reports whether a thread opens a directory as libdlm does: with O_DIRECTORY, and
// after it has taken an NL lock on it. libdlm wants a flock(2) that is local to the host.
func (ds *directories) opensLockspace(in *fuse.OpenIn) bool {
	if in.Flags&syscall.O_DIRECTORY == 0 {
		return false
	}
	return slices.ContainsFunc(ds.handles.ofResource(in.NodeId), func(h *handle) bool {
		return h.lock.Opener == in.Pid && h.lock.Mode() == queue.NL
	})
}

var flockCommandWarnings = rate.Sometimes{Interval: time.Second}

// refuseFlockCommand returns EISDIR if an OPENDIR comes from flock(1). Safety does not depend on
// this, but `flock -n DIR job` would otherwise skip its job every time, without a message. Only the
// name gives the command away, because grep(1) passes the same flags.
func (ds *directories) refuseFlockCommand(in *fuse.OpenIn) fuse.Status {
	const flagsOfOtherPrograms = syscall.O_DIRECTORY | syscall.O_NONBLOCK | syscall.O_NOFOLLOW
	if in.Flags&flagsOfOtherPrograms != 0 || in.Pid == 0 || process.Comm(in.Pid) != "flock" {
		return fuse.OK
	}

	flockCommandWarnings.Do(func() {
		ino := in.NodeId
		if nodeid.IsControl(ino) {
			ino, _ = ds.control.Resource(ino)
		}
		dir := ds.host.View().Path(ino)
		file := path.Join(dir, lockName)
		if !ds.rules.hasLockFiles {
			file = path.Join("/", controlName, "tree", file)
		}
		ds.log.Warn("refused to open a directory for flock(1), because flock(2) on it would not exclude other hosts; use its lock file",
			"directory", dir, "file", file)
	})
	return fuse.Status(syscall.EISDIR)
}
