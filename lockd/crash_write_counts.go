// The locks for writing of the daemon's former run. The end of a session makes the value of every
// resource invalid that its host has in PW or EX. After a crash of the daemon the next run on the
// same machine knows more. The former run has noted in shared memory (table.WriteCounts) which of
// these locks a process was using. That memory outlives the daemon, but not a reboot. In the name
// of the former session the next run lowers the other locks, as the former run would have done
// soon, and only then ends the session.
//
//	former run ──► /dev/shm/lockfs-writes-ID ──► this run ──► Release … EndSession
//
// The counts are only a hint. They spare values their mark, and never decide about a lock: they are
// used only if the whole session ends with the releases. If the session must expire, because a
// process may still work under it or no daemon starts again, a value is also invalid if its last
// writer closed it in the seconds before (see table.Config.UnusedWriteTimeout).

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

// writeCountsPrefix is the start of the files' names. Writes to shared memory wait for no disk.
const writeCountsPrefix = "/dev/shm/lockfs-writes-"

// maxLowered bounds how many host locks of a former session are lowered, since all must fit into
// one entry with the session's end. The other values become invalid.
const maxLowered = 10_000

const writeCountsSize = int(unsafe.Sizeof(table.WriteCounts{}))

func writeCountsPath(run string) string { return writeCountsPrefix + run }

// nextWriteCountsPath returns the file of a run that takes over, until the run before has ended.
func nextWriteCountsPath(run string) string { return writeCountsPrefix + run + "-next" }

// openWriteCounts returns what the former run of a daemon noted, nil if there is nothing, and memory in
// which this run notes its locks.
func openWriteCounts(run string) (former, now *table.WriteCounts, file *os.File, err error) {
	path := writeCountsPath(run)
	former = readWriteCounts(path)
	defer removeStaleWriteCounts() // afterwards, since the file of a long run is old too
	now, file, err = createWriteCounts(path)
	return former, now, file, err
}

// openWriteCountsForReload returns memory in which a run that takes over notes its locks. It first removes
// the file of the run before. That file has the same session, and is wrong from the first grant of
// this run on, whether this run has found room for its own or not.
func openWriteCountsForReload(run string) (*table.WriteCounts, *os.File, error) {
	if err := os.Remove(writeCountsPath(run)); err != nil && !os.IsNotExist(err) {
		return nil, nil, err
	}
	return createWriteCounts(nextWriteCountsPath(run))
}

// createWriteCounts returns memory in which a run notes its locks. The memory is never unmapped, since
// locks may be released until the process ends. The file is locked while it is open, which shows
// that a daemon uses it.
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
		// allocates the memory: if a later write found no space, the process would get SIGBUS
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

// removeStaleWriteCounts removes the files of daemons that crashed and never started again, once their
// sessions have expired.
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

// readWriteCounts reads the file of a former run. It ignores a file that another user could have
// written.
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

// lowerFormerLocks proposes to lower the host locks that a former session has in PW or EX and that
// no process held when its daemon ended. The caller ends the session next.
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
