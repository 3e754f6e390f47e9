// This file avoids invalidating values needlessly after a daemon crash. When a session ends, the
// state invalidates the value of every resource that its host had in PW or EX, even if the lock was
// only cached. The daemon therefore tracks in shared memory (table.WriteCounts) which of those
// locks are actually in use. That memory survives a crash, though not a reboot. The restarted
// daemon lowers the unused locks on behalf of the old session, as its predecessor soon would have,
// and only then closes that session.
//
//	crashed daemon ──► /dev/shm/lockfs-writes-NAME ──► new daemon ──► Release … EndSession
//
// The counts are only a hint. They affect whether a value is invalidated, but never who holds a
// lock, because they are used only when the session is closed together with the releases. If the
// session has to expire instead, because a process may still be working under it or no daemon
// restarts, a value is invalidated even if its last writer closed it a few seconds before the crash
// (see table.Config.UnusedWriteTimeout).

package lockd

import (
	"fmt"
	"os"
	"path/filepath"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// writeCountsPrefix is the path prefix of the write-count files. They live in shared memory, so
// updating them never waits for a disk.
const writeCountsPrefix = "/dev/shm/lockfs-writes-"

// maxLowered limits how many host locks lowerFormerLocks lowers to keep their values valid after a
// crash. The commands must all fit in the entry that closes the crashed daemon's session. Any
// further locks stay in PW or EX, so closing the session invalidates their values.
const maxLowered = 10_000

const writeCountsSize = int(unsafe.Sizeof(table.WriteCounts{}))

func writeCountsPath(run string) string { return writeCountsPrefix + run }

// nextWriteCountsPath returns the path of the shared-memory file in which a new daemon counts the
// write locks in use. The path is temporary, and is used only until the reload has finished.
func nextWriteCountsPath(run string) string { return writeCountsPrefix + run + "-next" }

// openWriteCounts sets up the shared memory in which the daemon counts the write locks in use. It
// returns the counts that the previous daemon process left behind, or nil if there are none. It
// also returns this process's new counts, and the file that backs them.
func openWriteCounts(run string) (former, now *table.WriteCounts, file *os.File, err error) {
	path := writeCountsPath(run)
	former = readWriteCounts(path)
	defer removeStaleWriteCounts() // deferred, because our predecessor's file may look stale too
	now, file, err = createWriteCounts(path)
	return former, now, file, err
}

// openWriteCountsForReload creates the shared-memory file in which a reloaded daemon counts its
// write locks.
//
// The previous daemon's counts become wrong as soon as this daemon grants a lock, and must not be
// used after a crash. Their file is therefore removed first, in case creating the replacement
// fails.
func openWriteCountsForReload(run string) (*table.WriteCounts, *os.File, error) {
	if err := os.Remove(writeCountsPath(run)); err != nil && !os.IsNotExist(err) {
		return nil, nil, err
	}
	return createWriteCounts(nextWriteCountsPath(run))
}

// createWriteCounts creates and maps a file for counting the write locks in use. The file is
// returned with a flock, so that other daemons do not remove it as stale. It is never unmapped,
// because any later release of a lock updates the counts.
func createWriteCounts(path string) (*table.WriteCounts, *os.File, error) {
	if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
		return nil, nil, err
	}
	h, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, nil, err
	}

	var room []byte
	if err = unix.Flock(int(h.Fd()), unix.LOCK_EX); err == nil {
		// Allocate the pages up front. Otherwise a store to a full /dev/shm would raise SIGBUS.
		_, err = h.Write(make([]byte, writeCountsSize))
	}
	if err == nil {
		room, err = unix.Mmap(int(h.Fd()), 0, writeCountsSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err != nil {
		h.Close()
		os.Remove(path)
		return nil, nil, fmt.Errorf("map %s: %w", path, err)
	}
	return (*table.WriteCounts)(unsafe.Pointer(unsafe.SliceData(room))), h, nil
}

// removeStaleWriteCounts cleans up after daemons that crashed and were never restarted. It removes
// the files in /dev/shm in which they counted their write locks. Files younger than state.MaxTTL
// are skipped, because their sessions may still be alive.
func removeStaleWriteCounts() {
	paths, _ := filepath.Glob(writeCountsPrefix + "*")
	for _, path := range paths {
		if st, err := os.Lstat(path); err != nil || !st.Mode().IsRegular() || time.Since(st.ModTime()) < state.MaxTTL {
			continue
		}
		h, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
		if err != nil {
			continue
		}
		if unix.Flock(int(h.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil {
			os.Remove(path)
		}
		h.Close()
	}
}

// readWriteCounts reads the write counts of a previous daemon process. It returns nil if the file
// is missing, has the wrong size, or could have been written by another user.
func readWriteCounts(path string) *table.WriteCounts {
	h, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil
	}
	defer h.Close()

	var st unix.Stat_t
	if err := unix.Fstat(int(h.Fd()), &st); err != nil || st.Mode != unix.S_IFREG|0o600 || int(st.Uid) != os.Geteuid() {
		return nil
	}

	w := new(table.WriteCounts)
	to := unsafe.Slice((*byte)(unsafe.Pointer(w)), writeCountsSize)
	if n, err := h.ReadAt(to, 0); n != writeCountsSize || err != nil || st.Size != int64(writeCountsSize) {
		return nil
	}
	return w
}

// lowerFormerLocks keeps a daemon crash from invalidating values needlessly. Closing the crashed
// daemon's session invalidates every value that is locked in PW or EX, even by a cached lock. To
// prevent that, lowerFormerLocks proposes to lower the unused locks to PR. The caller must close
// the session next.
func (s *session) lowerFormerLocks(former state.Session, v *state.View) {
	if s.formerWriteCounts == nil || s.formerWriteCounts.Session != former.ID {
		return
	}
	seq := former.Seq
	last := former.Seq + maxLowered
	for l := range v.AllHostLocks() {
		isFormerWriteLock := l.Session == former.ID && l.Mode.Writes()
		if !isFormerWriteLock || s.formerWriteCounts.MayBeHeld(l.Ino) || seq == last {
			continue
		}
		seq++
		s.proposer.queueControl(&statepb.Command{
			Session: former.ID, Seq: seq, TimeUnixNs: s.wallTime().UnixNano(),
			Op: &statepb.Command_Release{Release: &statepb.Release{Ino: l.Ino, Keep: uint32(queue.PR)}},
		})
	}
}
