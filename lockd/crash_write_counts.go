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

// maxLowered is the most host locks that a restarted daemon downgrades after a crash (see
// lowerFormerLocks). Each downgrade is a command, and all of them must fit in the entry that closes
// the old session. The values of any remaining resources are invalidated.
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

// openWriteCountsForReload creates a shared-memory file for counting the write locks in use. The
// new daemon calls it during a reload. The previous daemon's file describes the same session, and
// would be wrong as soon as the new daemon granted a lock. That file is therefore removed first, so
// that it is gone even if the new one cannot be created.
func openWriteCountsForReload(run string) (*table.WriteCounts, *os.File, error) {
	if err := os.Remove(writeCountsPath(run)); err != nil && !os.IsNotExist(err) {
		return nil, nil, err
	}
	return createWriteCounts(nextWriteCountsPath(run))
}

// createWriteCounts creates and maps a file for counting the write locks in use. The mapping is
// never removed, because releasing a lock updates the counts, and that can happen until the process
// exits. The returned file holds a flock, which tells other daemons that it is in use.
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

// removeStaleWriteCounts removes the files in /dev/shm left by daemons that crashed and were never
// restarted. It waits until a file is older than state.MaxTTL, by which time its daemon's session
// is assumed to have expired.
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

// lowerFormerLocks keeps values valid when a restarted daemon closes its crashed predecessor's
// session. Closing that session invalidates the value of every resource that it holds in PW or EX,
// even if the lock was only cached. lowerFormerLocks therefore proposes a downgrade to PR for each
// such host lock that no process was using at the time of the crash. The caller must close the
// session next.
func (s *session) lowerFormerLocks(former state.Session, v *state.View) {
	if s.formerWriteCounts == nil || s.formerWriteCounts.Session != former.ID {
		return
	}
	seq, last := former.Seq, former.Seq+maxLowered
	for l := range v.AllHostLocks() {
		if l.Session != former.ID || !l.Mode.Writes() || s.formerWriteCounts.MayBeHeld(l.Ino) || seq == last {
			continue
		}
		seq++
		s.proposer.queueControl(&statepb.Command{
			Session: former.ID, Seq: seq, TimeUnixNs: s.wallTime().UnixNano(),
			Op: &statepb.Command_Release{Release: &statepb.Release{Ino: l.Ino, Keep: uint32(queue.PR)}},
		})
	}
}
