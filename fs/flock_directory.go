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
)

// The kernel handles flock(2) on a directory without the daemon, so every mount grants it. Nothing
// in a reply can change that. The daemon could hold the kernel's lock itself and look for waiters in
// /proc/locks, but it would have to do so for every open without O_DIRECTORY, and would still miss
// those from other PID namespaces.
//
// The open is therefore the only call that can fail. Its flags do not reveal that flock(2) will
// follow: grep(1) passes the same ones as flock(1). That leaves the program's name. A shell is
// refused too, because `flock 9 9<DIR` is the usual reason for it to open a directory in this way.

// flagsOfOtherOpens are flags that flock(1) never passes, and nearly every other program does.
const flagsOfOtherOpens = syscall.O_DIRECTORY | syscall.O_NONBLOCK | syscall.O_NOFOLLOW

var directoryFlockWarnings = rate.Sometimes{Interval: time.Second}

// flockOpeners are the programs that open a file for flock(1).
var flockOpeners = []string{"flock", "sh", "ash", "dash", "bash", "ksh", "ksh93", "mksh", "zsh"}

// opensForFlock reports whether a thread belongs to one of flockOpeners. A script has its own name
// as its command, and an applet of BusyBox has that program.
func opensForFlock(thread uint32) bool {
	return slices.Contains(flockOpeners, process.Comm(thread)) || slices.Contains(flockOpeners, process.Program(thread))
}

// refuseDirectoryFlock returns EISDIR if an OPENDIR comes from flock(1) or a shell's redirection.
func (f *FS) refuseDirectoryFlock(in *fuse.OpenIn) fuse.Status {
	if in.Flags&flagsOfOtherOpens != 0 || in.Pid == 0 || !opensForFlock(in.Pid) {
		return fuse.OK
	}

	directoryFlockWarnings.Do(func() {
		ino := in.NodeId
		if nodeid.IsControl(ino) {
			ino, _ = f.control.Resource(ino)
		}
		dir := f.host.View().Path(ino)
		file := path.Join(dir, lockName)
		if !f.rules.hasLockFiles {
			file = path.Join("/", controlName, "tree", file)
		}
		f.log.Warn("refused to open a directory for flock(1) or a shell, because flock(2) on it would not exclude other hosts; use its lock file",
			"directory", dir, "file", file)
	})
	return fuse.Status(syscall.EISDIR)
}
