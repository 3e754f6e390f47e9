package fs

import (
	"context"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/pause"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// A program that creates a file with O_EXCL wants a file of its own, and not a lock. In the lock
// view, its open takes one all the same. Until the program asks for a lock or uses an ioctl, the file
// is therefore a scratch file, whose lock stays out of the way:
//
//   - The program can rename the file within its directory, as GLib does to save. It then holds the
//     lock under the new name.
//   - If the file is open for reading and writing, it may stay open for hours, like vim's swap file.
//     It gets a mark (package scratch), so that followers omit it. And it lends its lock to a request
//     for a directory above: it commits, converts to NL, and from then on commits each write by itself.
//
// The state grants a directory only if no other host has more than NL below it, so nothing short of
// that conversion lets a commit through. The file must still not get a second holder, so the mark
// says first that the lock is lent, and every host then refuses other requests for the file. A
// holder in NL cannot mark the value when it is killed, so the value is invalid for as long as the
// lock is lent.
//
// A write-only file is output, as of cp(1). It lends nothing, because that would publish a part.

// scratchFiles has the scratch files of a mount.
type scratchFiles struct {
	*core
	locks    *fileLocks
	mappings *mappings
	writer   *valueWriter

	work  pause.Gate   // for what the files do in the background
	count atomic.Int64 // of byIno, so that other files need no mutex

	mu    sync.Mutex
	byIno map[uint64]*scratchFile
	// creations passes O_EXCL from MKNOD to the OPEN that follows, which lacks that flag. It is indexed
	// by inode number, modulo its length.
	creations [256]exclusiveCreation
}

type exclusiveCreation struct {
	ino    uint64
	thread uint32
}

// noteCreation records that a thread has created a file with O_EXCL.
func (s *scratchFiles) noteCreation(ino uint64, thread uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	*s.creationOf(ino) = exclusiveCreation{ino: ino, thread: thread}
}

func (s *scratchFiles) creationOf(ino uint64) *exclusiveCreation {
	return &s.creations[ino%uint64(len(s.creations))]
}

// takeCreation reports whether noteCreation was called with the same arguments, and forgets that.
func (s *scratchFiles) takeCreation(ino uint64, thread uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	creation := s.creationOf(ino)
	if *creation != (exclusiveCreation{ino: ino, thread: thread}) {
		return false
	}
	*creation = exclusiveCreation{}
	return true
}

// hasCreation is like takeCreation, but forgets nothing.
func (s *scratchFiles) hasCreation(ino uint64, thread uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return *s.creationOf(ino) == exclusiveCreation{ino: ino, thread: thread}
}

// isOfCreator reports whether l is the lock of the open that has created a scratch file, or is doing so.
func (s *scratchFiles) isOfCreator(ino uint64, l *lockd.Lock) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if file := s.byIno[ino]; file != nil {
		return &file.handle.lock == l
	}
	return *s.creationOf(ino) == exclusiveCreation{ino: ino, thread: l.Opener}
}

// noteOpen adds the file of a new handle, if it is a scratch file. Ephemeral and fenced files are
// none, because they exist to be locked.
func (s *scratchFiles) noteOpen(h *handle, in *fuse.OpenIn) {
	n := h.currentNode()
	if !hasNeverHadValue(n) || !s.takeCreation(in.NodeId, in.Pid) || !h.lock.Mode().Writes() {
		return
	}
	v := s.host.View()
	if v.MayBeEphemeral(n) || v.FenceOf(n.Ino, queue.EX) != state.NoFence {
		return
	}
	file := &scratchFile{files: s, handle: h, mayLend: in.Flags&syscall.O_ACCMODE == syscall.O_RDWR}
	s.add(file)
	file.resume()
}

func (s *scratchFiles) add(file *scratchFile) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byIno == nil {
		s.byIno = make(map[uint64]*scratchFile)
	}
	s.byIno[file.handle.ino] = file
	s.count.Store(int64(len(s.byIno)))
}

func (s *scratchFiles) remove(file *scratchFile) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byIno, file.handle.ino)
	s.count.Store(int64(len(s.byIno)))
}

// find returns nil unless ino is a scratch file of this mount.
func (s *scratchFiles) find(ino uint64) *scratchFile {
	if s.count.Load() == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byIno[ino]
}

// of returns nil unless h is the descriptor that has created a scratch file.
func (s *scratchFiles) of(h *handle) *scratchFile {
	if file := s.find(h.ino); file != nil && file.handle == h {
		return file
	}
	return nil
}

// ScratchHandover is the state of a scratch file in a reload.
type ScratchHandover struct {
	MayLend     bool
	MayBeMarked bool
}

// restore adds the scratch file, if any, that the previous daemon has exported with h.
func (s *scratchFiles) restore(h *handle, x *ScratchHandover) {
	if x == nil {
		return
	}
	file := &scratchFile{files: s, handle: h, mayLend: x.MayLend}
	file.mayBeMarked.Store(x.MayBeMarked)
	s.add(file)
}

// pause waits for what the files do in the background, and holds back more of that until resume.
func (s *scratchFiles) pause(ctx context.Context) error { return s.work.Pause(ctx) }

func (s *scratchFiles) resume() { s.work.Resume() }

// renamedBy returns the scratch file that a thread is renaming, if its process has created that.
func (s *scratchFiles) renamedBy(ino uint64, thread uint32) *scratchFile {
	if file := s.find(ino); file != nil && file.handle.isHolder(thread) {
		return file
	}
	return nil
}
