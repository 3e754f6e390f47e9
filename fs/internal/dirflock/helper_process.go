package dirflock

import (
	"encoding/gob"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/reexec"
)

// init runs the helper instead of main if startHelper started this process. Go runs init on the
// main thread, so the helper's FUSE requests carry its PID.
func init() {
	if os.Args[0] == helperName {
		runHelper()
		os.Exit(0)
	}
}

// helperProcess is the state of the helper, in its own process.
type helperProcess struct {
	dev    uint64
	mount  mountOpener
	locked map[uint64]lockedDirectory // by inode number
	log    *slog.Logger
}

type lockedDirectory struct {
	fd   int
	path string // when it was locked
}

// runHelper serves the daemon's requests until the daemon closes the pipe or dies.
func runHelper() {
	// A service manager sends SIGTERM to all of a service's processes.
	signal.Ignore(unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGPIPE)
	reexec.SetName(helperName)

	requests, replies := gob.NewDecoder(os.Stdin), gob.NewEncoder(os.Stdout)
	var s setup
	if requests.Decode(&s) != nil {
		return
	}
	var handler slog.Handler = slog.NewTextHandler(os.Stderr, nil)
	if s.LogsJSON {
		handler = slog.NewJSONHandler(os.Stderr, nil)
	}
	p := helperProcess{
		dev:    s.Dev,
		mount:  mountOpener{mountPoint: s.MountPoint, dev: s.Dev},
		locked: make(map[uint64]lockedDirectory),
		log:    slog.New(handler).With("mountpoint", s.MountPoint),
	}

	for {
		var r request
		if requests.Decode(&r) != nil {
			break
		}
		if r.Path == "" {
			p.unlock(r.Ino)
			continue
		}
		var result reply
		if err := p.lock(r.Ino, r.Path); err != nil {
			result = reply{Err: err.Error(), HasMoved: errors.Is(err, errMoved)}
		}
		_ = replies.Encode(result) // if the daemon has died, the next Decode fails
	}
	p.awaitSuccessor()
	p.killWaiters()
}

func (p *helperProcess) lock(ino uint64, path string) error {
	if _, ok := p.locked[ino]; ok {
		return nil
	}
	fd, err := p.mount.openDirectory(ino, path)
	if err != nil {
		return fmt.Errorf("open: %w", err)
	}
	if err := unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB); err != nil {
		_ = unix.Close(fd)
		return fmt.Errorf("another process has locked it: %w", err)
	}
	p.locked[ino] = lockedDirectory{fd: fd, path: path}
	return nil
}

func (p *helperProcess) unlock(ino uint64) {
	if d, ok := p.locked[ino]; ok {
		_ = unix.Close(d.fd)
		delete(p.locked, ino)
	}
}

// The kernel has no event for a change in /proc/locks, so an exiting helper polls it.
const pollInterval = 20 * time.Millisecond

// awaitSuccessor unlocks each directory as soon as the next daemon's helper has locked it too. It
// gives up if the mount is dead, or after helperTimeout, because the next daemon may be a version
// without a helper.
func (p *helperProcess) awaitSuccessor() {
	deadline := time.Now().Add(helperTimeout)
	for p.hasLiveDirectory() && time.Now().Before(deadline) {
		for _, l := range readFlocks(p.dev) {
			if !l.isWaiting && l.pid != os.Getpid() && process.Comm(uint32(l.pid)) == helperName {
				p.unlock(l.ino)
			}
		}
		time.Sleep(pollInterval)
	}
}

// hasLiveDirectory reports whether any directory is locked, and a daemon still serves the mount.
func (p *helperProcess) hasLiveDirectory() bool {
	for _, d := range p.locked { // any descriptor will do
		return unix.Fstatfs(d.fd, new(unix.Statfs_t)) == nil
	}
	return false
}

// killWaiters kills the processes that would get a lock when this one exits. It repeats until none
// is left, because older kernels do not list a waiter that is queued behind another.
func (p *helperProcess) killWaiters() {
	type victim struct{ command, directory string }
	victims := make(map[int]victim) // by PID
	deadline := time.Now().Add(helperTimeout)
	for len(p.locked) > 0 && time.Now().Before(deadline) {
		hasKilled := false
		for _, l := range readFlocks(p.dev) {
			d, isLocked := p.locked[l.ino]
			if !isLocked || !l.isWaiting || l.pid <= 0 {
				continue
			}
			v := victim{command: process.Comm(uint32(l.pid)), directory: d.path}
			if unix.Kill(l.pid, unix.SIGKILL) == nil {
				hasKilled = true
				victims[l.pid] = v
			}
		}
		if !hasKilled {
			break
		}
		time.Sleep(pollInterval)
	}

	// Log only afterwards, because writing to the log can block.
	for pid, v := range victims {
		p.log.Warn("killed a process that was waiting for flock(2) on a directory, because it would have got a lock that does not exclude other hosts",
			"pid", pid, "command", v.command, "directory", v.directory)
	}
}
