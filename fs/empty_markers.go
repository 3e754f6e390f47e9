package fs

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A file that never had a value gets none by `: >FILE`, so there is no commit. But programs make
// markers in this way, and others watch them or compare their times. So the close goes to the log
// after the lock is released, and in the view posix the open sets the time. Scripts also lock by
// `9>FILE`, again and again, so these closes are merged.

// emptyCloseInterval is the least time between two closes of a file in the log.
const emptyCloseInterval = time.Second

// emptyFiles is what a mount knows of the files without a value.
type emptyFiles struct {
	justMade [64]atomic.Uint64 // files that were made here and not opened since, by inode modulo 64

	mu     sync.Mutex
	closes map[uint64]heldClose // by inode, while announceEmptyCloses runs for it
}

// heldClose is a close of which the log has not been told yet.
type heldClose struct {
	exists bool
	origin any // for lockd.Call
}

func (e *emptyFiles) madeSlot(ino uint64) *atomic.Uint64 {
	return &e.justMade[ino%uint64(len(e.justMade))]
}

// noteClose holds a close back, and reports whether the caller must start announceEmptyCloses.
func (e *emptyFiles) noteClose(ino uint64, origin any) (isFirst bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closes == nil {
		e.closes = map[uint64]heldClose{}
	}
	_, isRunning := e.closes[ino]
	e.closes[ino] = heldClose{exists: true, origin: origin}
	return !isRunning
}

// takeClose takes the close of a file that is held back. If there is none, announceEmptyCloses
// must end.
func (e *emptyFiles) takeClose(ino uint64) heldClose {
	e.mu.Lock()
	defer e.mu.Unlock()
	held := e.closes[ino]
	if e.closes[ino] = (heldClose{}); !held.exists {
		delete(e.closes, ino)
	}
	return held
}

// takeCloseEarly takes the close of a file that is held back, before its interval is over.
func (e *emptyFiles) takeCloseEarly(ino uint64) heldClose {
	e.mu.Lock()
	defer e.mu.Unlock()
	held := e.closes[ino]
	if held.exists {
		e.closes[ino] = heldClose{}
	}
	return held
}

func (e *emptyFiles) closedFiles() []uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Collect(maps.Keys(e.closes))
}

// touchEmptyFile is O_TRUNC for a file without a value, in a mount view that truncates at once.
// Like a disk it sets the time of the last change, unless the open has just made the file.
func (f *FS) touchEmptyFile(c *lockd.Call, ino uint64) syscall.Errno {
	if f.emptyFiles.madeSlot(ino).Load() == ino {
		return 0
	}
	op := &statepb.SetAttr{Ino: ino, Mtime: new(time.Now().UnixNano())}
	return errno(f.retryAsKeeper(c, ino, func() error {
		_, err := f.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetAttr{SetAttr: op}})
		return err
	}), forTree)
}

// marksFile reports whether the flags of open(2) are those of a program that makes a marker. Plain
// O_RDWR is the usual way to take a lock, and its close must stay out of the log.
func marksFile(flags uint32) bool {
	access := flags & syscall.O_ACCMODE
	return access == syscall.O_WRONLY || access == syscall.O_RDWR && flags&syscall.O_TRUNC != 0
}

// noteEmptyClose has the log told of the close of a descriptor that has marked a file without a
// value. It does not wait.
func (h *handle) noteEmptyClose() {
	f, ino := h.fs, h.ino
	var origin any
	if !nodeid.IsAlias(h.nodeID()) {
		origin = f
	}
	if f.isEmptyMarker(ino) && f.emptyFiles.noteClose(ino, origin) {
		f.background.Go(func() { f.announceEmptyCloses(ino) })
	}
}

// isEmptyMarker reports whether a file has never had a value, and the log can tell of its close.
func (f *FS) isEmptyMarker(ino uint64) bool {
	v := f.host.View()
	n := v.Node(ino)
	return n != nil && n.Generation == 0 && !n.IsUnlinked() && v.HasSetAttrByWriter()
}

// announceEmptyCloses tells the log of a close, and after each interval of the closes in it.
func (f *FS) announceEmptyCloses(ino uint64) {
	for held := f.emptyFiles.takeClose(ino); held.exists; held = f.emptyFiles.takeClose(ino) {
		f.announceClose(ino, held)
		select {
		case <-time.After(emptyCloseInterval):
		case <-f.ctx.Done():
		}
	}
}

func (f *FS) announceClose(ino uint64, held heldClose) {
	if f.ctx.Err() != nil || !f.isEmptyMarker(ino) {
		return
	}
	op := &statepb.Command_SetAttr{SetAttr: &statepb.SetAttr{Ino: ino, ByWriter: true}}
	if _, err := f.host.Execute(&lockd.Call{Origin: held.origin}, &statepb.Command{Op: op}); err != nil {
		f.log.Debug("cannot tell watchers of a close", "ino", ino, "err", err)
	}
}

// announceHeldClose tells the log of a close that is held back, before a request takes the name of
// the file away.
func (f *FS) announceHeldClose(h *fuse.InHeader, ino uint64) {
	if held := f.emptyFiles.takeCloseEarly(ino); held.exists {
		f.park(h)
		f.announceClose(ino, held)
	}
}

// announceHeldCloses tells the log of all closes that are held back, before the daemon leaves the
// mount. It waits for one interval at most.
func (f *FS) announceHeldCloses() {
	var announcing await.Operations
	for _, ino := range f.emptyFiles.closedFiles() {
		if held := f.emptyFiles.takeCloseEarly(ino); held.exists {
			done := announcing.Begin(ino)
			go func() {
				defer done()
				f.announceClose(ino, held)
			}()
		}
	}
	if done := announcing.AllDone(); done != nil {
		select {
		case <-done:
		case <-time.After(emptyCloseInterval):
		}
	}
}
