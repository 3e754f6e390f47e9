package fs

import (
	"cmp"
	"errors"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/scratch"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// scratchMarkDelay spares a short-lived file the two log entries for its mark. Followers omit a new
// scratch file for longer than this in any case. It is also the pause before a failed step is retried.
const scratchMarkDelay = 250 * time.Millisecond

// A scratchFile is the descriptor that has created one; see scratch_files.go. The handle's
// lockTurnstile serializes its steps. The methods that only add a step to a request accept nil, which
// stands for any other descriptor.
type scratchFile struct {
	files   *scratchFiles
	handle  *handle
	mayLend bool // it is open for reading and writing

	writes await.Turnstile // keeps the lock from being lent in the middle of a write

	mayBeMarked atomic.Bool
	hasEnded    atomic.Bool // it is closed, or has become an ordinary file
	isScheduled atomic.Bool // scheduleUpdate has a timer running
}

// resume starts the work in the background, after the open or a reload.
func (s *scratchFile) resume() {
	if s != nil && s.mayLend {
		s.scheduleUpdate()
	}
}

// noteBlocking is called when the lock blocks a request. It does not block. A new file waits for its
// first update, because most are closed by then, and need not lend anything.
func (s *scratchFile) noteBlocking() {
	if s != nil && s.mayLend && !s.isScheduled.Load() {
		go s.update()
	}
}

func (s *scratchFile) scheduleUpdate() {
	if s.isScheduled.Swap(true) {
		return
	}
	time.AfterFunc(scratchMarkDelay, func() {
		s.isScheduled.Store(false)
		s.update()
	})
}

// update marks the file, and lends its lock if a request for a directory is waiting.
func (s *scratchFile) update() {
	h := s.handle
	if s.hasEnded.Load() || !s.files.work.Enter(s.files.ctx.Done()) {
		return
	}
	defer s.files.work.Leave()
	if h.lockTurnstile.TryEnter() != nil { // its holder may wait for a lock, which a reload must not
		s.scheduleUpdate()
		return
	}
	defer h.lockTurnstile.Leave()
	if h.isLost(0) || !h.lock.Mode().Writes() {
		return
	}

	c := &lockd.Call{}
	var isDone bool
	if s.files.host.IsBlocking(&h.lock) {
		isDone = s.lend(c)
	} else {
		isDone = s.mark(c, false)
	}
	if !isDone {
		s.scheduleUpdate()
	}
}

// lend converts the lock to NL. It returns false if it has to be tried again.
func (s *scratchFile) lend(c *lockd.Call) bool {
	h, host := s.handle, s.files.host
	if s.files.mappings.hasPages(h.ino) {
		return s.mark(c, false) // a store to a mapping cannot wait for the lock
	}
	if host.IsAwaited(&h.lock) { // lending would make that request fail
		s.mark(c, false)
		return false
	}
	if !s.mark(c, true) {
		return false
	}

	if s.writes.Enter(c, false) != 0 {
		return false
	}
	defer s.writes.Leave()
	_ = s.files.writer.commit(c, h) // convert reports a failure again
	s.files.writer.markValueInvalid(c, h)
	h.setOwnMode(false) // so that it can still read
	r := lockd.Request{Ino: h.ino, Mode: queue.NL}
	err := s.files.locks.convert(c, h, r, false)
	if _, hasFailed := errors.AsType[commitFailure](err); hasFailed {
		err = host.Convert(c, &h.lock, r) // the writes are discarded, and the program will be told
	}
	if err != nil {
		h.setOwnMode(true)
	}
	return err == nil
}

// mark reports whether the file has the mark afterward. A mark that says "lent" stays as it is.
func (s *scratchFile) mark(c *lockd.Call, isLent bool) bool {
	host := s.files.host
	s.mayBeMarked.Store(true) // first, so that either noteRelease sees it, or we see the release
	v := host.View()
	n := v.Node(s.handle.ino)
	if s.hasEnded.Load() || n == nil {
		return false
	}
	if old, isMarked := scratch.MarkOf(v, n); isMarked && (old.IsLent || !isLent) {
		return true
	}

	value := scratch.Mark{Session: host.Session(), IsLent: isLent}.Encode(n)
	op := &statepb.SetXattr{Ino: n.Ino, Name: []byte(scratch.Xattr), Value: value}
	if host.CheckSpace(s.handle.lock.OpenerUID, n, len(n.Value)+len(op.Name)+len(value)) != nil {
		return false // or each retry would cost a log entry
	}
	_, err := host.Execute(c, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}})
	return err == nil
}

// unmark ignores errors, because the mark stops counting with the lock.
func (s *scratchFile) unmark(c *lockd.Call) {
	if s.mayBeMarked.Swap(false) {
		op := &statepb.RemoveXattr{Ino: s.handle.ino, Name: []byte(scratch.Xattr)}
		_, _ = s.files.host.Execute(c, &statepb.Command{Op: &statepb.Command_RemoveXattr{RemoveXattr: op}})
	}
}

// write handles a WRITE. That must not wait for a lock, because the kernel has locked the file. So
// while the lock is lent, each write is committed as in the posix view.
func (s *scratchFile) write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	h := s.handle
	c := s.files.call(&in.InHeader, cancel)
	if in.WriteFlags&fuse.WRITE_CACHE != 0 {
		if h.lock.Mode() == queue.NL {
			return uint32(len(data)), status(s.files.mappings.commitMappedWrites(c, h, in, data), treeCall)
		}
		return s.files.mappings.writePages(h, cancel, in, data)
	}

	if errno := s.writes.Enter(c, false); errno != 0 {
		return 0, fuse.Status(errno)
	}
	defer s.writes.Leave()
	if h.lock.Mode() != queue.NL {
		return s.files.writer.checkAndWrite(h, cancel, in, data)
	}
	// The commit has nothing to store, but fails if earlier writes were discarded.
	if errno := cmp.Or(s.files.writer.commit(c, h), s.files.writer.dropSetIDBits(c, h.ino)); errno != 0 {
		return 0, fuse.Status(errno)
	}
	defer s.readLatest()
	written := writtenBytes{off: in.Offset, atEnd: in.Flags&syscall.O_APPEND != 0, data: data}
	return s.files.writer.writeUnbuffered(c, h, writeOwner(in), written, s.files.writer.writeLimit(h))
}

// resize is like write, for ftruncate(2).
func (s *scratchFile) resize(cancel <-chan struct{}, in *fuse.SetAttrIn) fuse.Status {
	h := s.handle
	c := s.files.call(&in.InHeader, cancel)
	if errno := s.writes.Enter(c, false); errno != 0 {
		return fuse.Status(errno)
	}
	defer s.writes.Leave()
	if h.lock.Mode() != queue.NL {
		return s.files.writer.resizeBuffer(h, cancel, in)
	}
	defer s.readLatest()
	return s.files.writer.resizeUnbuffered(c, h, in)
}

// readLatest makes the descriptor's next read show what it has just committed.
func (s *scratchFile) readLatest() {
	s.handle.mu.Lock()
	defer s.handle.mu.Unlock()
	s.handle.endVersion()
}

// makeOrdinary precedes a call by which the program shows that it wants a lock.
func (s *scratchFile) makeOrdinary(c *lockd.Call, wait bool) error {
	if s == nil {
		return nil
	}
	if err := s.enter(c, wait); err != nil {
		return err
	}
	defer s.handle.lockTurnstile.Leave()
	s.end()
	s.unmark(c)
	return nil
}

// enter locks the handle's turnstile, and converts a lock that is lent back to EX.
func (s *scratchFile) enter(c *lockd.Call, wait bool) error {
	h := s.handle
	// Only a caller that is taking the lock back keeps the turnstile for long.
	if errno := h.lockTurnstile.Enter(c, !wait && h.lock.Mode() == queue.NL); errno != 0 {
		return errno
	}
	if s.hasEnded.Load() || h.lock.Mode() != queue.NL {
		return nil
	}

	r := lockd.Request{Ino: h.ino, Mode: queue.EX, IsOfLender: true}
	if !wait {
		r.Flags = queue.NoQueue
	}
	if err := s.files.locks.convert(c, h, r, false); err != nil {
		h.lockTurnstile.Leave()
		return err
	}
	h.setOwnMode(true)
	s.files.writer.clearInvalidMark(c, h)
	return nil
}

// noteClose takes back a lock that is lent, so that the close counts like that of any holder. If the
// directory is still held, the value stays invalid.
func (s *scratchFile) noteClose(in *fuse.InHeader) {
	if s == nil {
		return
	}
	h := s.handle
	if h.lock.Mode() != queue.NL || !h.isHolder(in.Pid) || process.ExitOf(in.Pid).IsKilled {
		return
	}
	if s.enter(s.files.call(in, nil), false) == nil {
		h.lockTurnstile.Leave()
	}
}

// rename renames the file for the process that has created it. It commits first, so that the new
// name never has less than what has been written.
func (s *scratchFile) rename(c *lockd.Call, op *statepb.Rename) error {
	h := s.handle
	if op.Parent != op.NewParent {
		return lockd.ErrBusy
	}
	if err := s.enter(c, false); err != nil {
		return err
	}
	defer h.lockTurnstile.Leave()
	if errno := s.files.writer.commit(c, h); errno != 0 {
		return errno
	}
	if err := s.files.host.CheckLock(&h.lock); err != nil {
		return err
	}
	if _, err := s.files.host.RenameHeld(c, op, &h.lock); err != nil {
		return err
	}
	s.end()
	s.unmark(c)
	return nil
}

// noteRelease is called just before the lock is released. It does not block.
func (s *scratchFile) noteRelease() {
	if s == nil {
		return
	}
	s.end()
	if !s.mayBeMarked.Load() {
		return
	}
	h := s.handle
	done := s.files.hostMounts.pendingOps.Start(h.ino)
	s.files.background.Go(func() {
		defer done()
		c := &lockd.Call{}
		if h.lockTurnstile.Enter(c, false) == 0 {
			defer h.lockTurnstile.Leave()
			s.unmark(c)
		}
	})
}

func (s *scratchFile) end() {
	s.hasEnded.Store(true)
	s.files.remove(s)
}

func (s *scratchFile) export() *ScratchHandover {
	if s == nil {
		return nil
	}
	return &ScratchHandover{MayLend: s.mayLend, MayBeMarked: s.mayBeMarked.Load()}
}
