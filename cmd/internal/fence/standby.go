// This file is the standby: a process outside the daemon's container, which runs the guard of the
// default fence if the daemon and its own guard have been killed together.
//
// It needs no connection to a daemon. Each daemon publishes its fence table in /dev/shm, and holds
// flock(2) on it together with its guard. The standby waits for that lock, and passes it on to a new
// guard. It also holds read locks on two bytes of the table, which are independent of flock(2):
//
//	coveredByte  until it has finished with the table; the next daemon waits for that
//	stayingByte  until it is told to stop; a standby that is stopping leaves the table to such a one

package fence

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/lockd/fencetable"
)

const (
	coveredByte = iota
	stayingByte
)

// A standby covers the fence tables of one data directory.
type standby struct {
	StandbyOptions
	log *slog.Logger

	stopping chan struct{} // closed by the first signal
	finished chan struct{} // receives a value whenever cover returns

	// Only run and its callees use these.
	seen    map[string]bool // the paths that the last scan found
	covered int             // how many calls of cover have not returned
}

// run returns after a signal, once no daemon depends on this standby, or after a second signal.
func (s *standby) run() error {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, unix.SIGTERM, unix.SIGINT)
	newFiles, err := watchNewFiles(filepath.Dir(tablePrefix))
	if err != nil {
		return err
	}
	s.log.Info("standing by", "data", s.DataDir)

	for isStopping := false; ; {
		s.coverNewTables()
		if isStopping && s.covered == 0 {
			return nil
		}
		select {
		case <-newFiles:
		case <-s.finished:
			s.covered--
		case <-signals:
			if isStopping {
				return nil
			}
			isStopping = true
			s.log.Info("shutting down once the daemon has exited or has another standby; a second signal skips the wait")
			close(s.stopping)
		}
	}
}

// watchNewFiles returns a channel that receives a value after files have been added to a directory.
func watchNewFiles(dir string) (<-chan struct{}, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("watch %s: %w", dir, err)
	}
	events := os.NewFile(uintptr(fd), "inotify")
	if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_CREATE); err != nil {
		events.Close()
		return nil, fmt.Errorf("watch %s: %w", dir, err)
	}

	added := make(chan struct{})
	go func() {
		for buf := make([]byte, 64<<10); ; added <- struct{}{} {
			if _, err := events.Read(buf); err != nil {
				return
			}
		}
	}()
	return added, nil
}

// coverNewTables starts to cover each fence table that has appeared since the last call.
func (s *standby) coverNewTables() {
	// The daemon may not have created the directory yet, and can replace it.
	prefix, err := findTablePrefix(s.DataDir)
	if err != nil {
		return
	}
	paths, _ := filepath.Glob(prefix + "*") // the pattern is valid
	before := s.seen
	s.seen = map[string]bool{}
	for _, path := range paths {
		s.seen[path] = true
		if before[path] {
			continue
		}
		s.covered++
		go func() {
			if err := s.cover(path, parseTableName(path[len(prefix):])); err != nil {
				s.log.Error("cannot stand by for a daemon; if it crashes, its holders will keep running", "fence-table", path, "err", err)
			}
			s.finished <- struct{}{}
		}()
	}
}

// cover waits until a fence table's daemon and guard are gone, and then finishes their work. It
// returns earlier if this standby is stopping and another one covers the table.
func (s *standby) cover(path string, name tableName) error {
	file, _ := openOwnFile(path)
	if file == nil {
		if _, err := os.Lstat(path); err != nil {
			return nil // its guard has removed it
		}
		return errors.New("it belongs to another user; run the standby as the daemon's user")
	}
	table, err := claimTable(file, name)
	if err != nil {
		file.Close()
		return err
	}
	s.log.Info("covering a daemon", "host", name.host, "fence-table", path)

	abandoned := make(chan struct{})
	var lockErr error
	go func() {
		defer close(abandoned)
		defer table.Unmap()
		lockErr = s.awaitAbandoned(file, table, name.pid)
	}()
	if s.awaitRelief(file, abandoned) {
		// Nothing interrupts flock(2). If it succeeds, the other standby needs the lock.
		go func() {
			<-abandoned
			file.Close()
		}()
		return nil
	}

	defer file.Close()
	if lockErr == nil {
		s.runGuard(file, name.host)
	}
	return lockErr
}

// claimTable maps a fence table, and locks its two bytes. It fails if a guard in this process's place
// would misread the table. Such a guard would find no holders, and record that none is left.
func claimTable(file *os.File, name tableName) (*fencetable.Table, error) {
	if name.pidNamespace != ownPIDNamespace() {
		return nil, errors.New("its daemon is in another PID namespace, or is too old; start both containers with --pid host")
	}
	table, err := fencetable.Open(file)
	if err != nil {
		return nil, fmt.Errorf("%w; run the same version of lockfs in both containers", err)
	}
	if err := errors.Join(setByteLock(file, coveredByte, unix.F_RDLCK), setByteLock(file, stayingByte, unix.F_RDLCK)); err != nil {
		table.Unmap()
		return nil, err
	}
	return table, nil
}

// deathCheckInterval is how often a standby looks whether a daemon has been killed and cannot exit.
// The kernel reports only the end of its last thread.
const deathCheckInterval = 200 * time.Millisecond

// awaitAbandoned waits for the flock(2) of a fence table, and helps its daemon to die.
func (s *standby) awaitAbandoned(file *os.File, table *fencetable.Table, daemon int) error {
	locked := make(chan error, 1)
	go func() {
		var err error = unix.EINTR
		for err == unix.EINTR {
			err = unix.Flock(int(file.Fd()), unix.LOCK_EX)
		}
		locked <- os.NewSyscallError("flock", err)
	}()

	for {
		select {
		case err := <-locked:
			s.abortMounts(table, daemon)
			return err
		case <-time.After(deathCheckInterval):
			s.abortMounts(table, daemon)
		}
	}
}

func (s *standby) abortMounts(table *fencetable.Table, daemon int) {
	if table.IsRetired.Load() { // another daemon serves them
		return
	}
	if count := abortMountsIfDying(daemon); count > 0 {
		s.log.Warn("aborted the mounts of a daemon that has been killed", "pid", daemon, "mounts", count)
	}
}

// reliefCheckInterval is how often a standby that is stopping looks for another one. The kernel has
// no event for a new lock.
const reliefCheckInterval = 100 * time.Millisecond

// awaitRelief returns true once this standby is stopping and another one stays with a fence table. It
// returns false if the table is abandoned first.
//
// A standby gives up stayingByte before it looks for another's lock. So if all standbys are told to
// stop together, as when a machine shuts down, the last one stays.
func (s *standby) awaitRelief(file *os.File, abandoned <-chan struct{}) bool {
	select {
	case <-abandoned:
		return false
	case <-s.stopping:
	}
	_ = setByteLock(file, stayingByte, unix.F_UNLCK) // it fails only for invalid arguments
	for !isByteLocked(file, stayingByte) {
		select {
		case <-abandoned:
			return false
		case <-time.After(reliefCheckInterval):
		}
	}
	return true
}

// runGuard runs a guard on an abandoned fence table, and replaces it until one has finished.
func (s *standby) runGuard(file *os.File, host string) {
	// A guard that leaves no holders removes the table, and so does a daemon that has inherited them.
	for isLinked(file) {
		s.log.Info("a daemon has exited, and may have left holders; running its guard", "fence-table", file.Name())
		err := guard.RunDefault(guard.DefaultOptions{DataDir: s.DataDir, LogFormat: s.LogFormat, Host: host, Table: file, TablePath: file.Name()})
		if err == nil {
			return
		}
		s.log.Error("the guard of the default fence has failed, and is being replaced", "err", err)
		time.Sleep(reconnectPause)
	}
}

func isLinked(file *os.File) bool {
	var st unix.Stat_t
	return unix.Fstat(int(file.Fd()), &st) == nil && st.Nlink > 0
}

// hasStandby reports whether a standby covers a fence table.
func hasStandby(table *os.File) bool { return isByteLocked(table, coveredByte) }

func setByteLock(file *os.File, offset int64, kind int16) error {
	return os.NewSyscallError("fcntl", unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind, Start: offset, Len: 1}))
}

// isByteLocked reports whether a byte is locked through another open file description.
func isByteLocked(file *os.File, offset int64) bool {
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: offset, Len: 1}
	return unix.FcntlFlock(file.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// LacksStandby reports whether a crash would kill this daemon's default guard too, and leave holders
// that nobody terminates.
func (c *Client) LacksStandby() bool {
	// The end of PID 1 kills every holder that the daemon can see.
	diesAlone := errors.Is(c.unsupportedErr, errContainer) && os.Getpid() != 1
	return diesAlone && c.defaultGuard != nil && !hasStandby(c.defaultGuard.file.File)
}
