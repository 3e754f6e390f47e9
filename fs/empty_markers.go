package fs

import (
	"sync"
	"sync/atomic"
	"syscall"
	"time"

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

	mu          sync.Mutex
	closedAgain map[uint64]bool // by inode, while announceEmptyCloses runs for it
}

func (e *emptyFiles) madeSlot(ino uint64) *atomic.Uint64 {
	return &e.justMade[ino%uint64(len(e.justMade))]
}

// noteClose reports whether the caller must start announceEmptyCloses.
func (e *emptyFiles) noteClose(ino uint64) (isFirst bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closedAgain == nil {
		e.closedAgain = map[uint64]bool{}
	}
	_, isRunning := e.closedAgain[ino]
	e.closedAgain[ino] = isRunning
	return !isRunning
}

// takeClose reports whether the file was closed again. If not, announceEmptyCloses must end.
func (e *emptyFiles) takeClose(ino uint64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	again := e.closedAgain[ino]
	if e.closedAgain[ino] = false; !again {
		delete(e.closedAgain, ino)
	}
	return again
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

// noteEmptyClose has the log told of the close of a descriptor that has truncated a file without a
// value. It does not wait.
func (h *handle) noteEmptyClose() {
	f, ino := h.fs, h.ino
	if !f.isEmptyMarker(ino) || !f.emptyFiles.noteClose(ino) {
		return
	}
	var origin any
	if !nodeid.IsAlias(h.nodeID()) {
		origin = f
	}
	f.background.Go(func() { f.announceEmptyCloses(ino, origin) })
}

// isEmptyMarker reports whether a file has never had a value, and the log can tell of its close.
func (f *FS) isEmptyMarker(ino uint64) bool {
	v := f.host.View()
	n := v.Node(ino)
	return n != nil && n.Generation == 0 && !n.IsUnlinked() && v.HasSetAttrByWriter()
}

// announceEmptyCloses tells the log of a close, and after each interval of the closes in it.
func (f *FS) announceEmptyCloses(ino uint64, origin any) {
	for isDue := true; isDue; isDue = f.emptyFiles.takeClose(ino) {
		if f.ctx.Err() != nil || !f.isEmptyMarker(ino) {
			continue
		}
		op := &statepb.Command_SetAttr{SetAttr: &statepb.SetAttr{Ino: ino, ByWriter: true}}
		if _, err := f.host.Execute(&lockd.Call{Origin: origin}, &statepb.Command{Op: op}); err != nil {
			f.log.Debug("cannot tell watchers of a close", "ino", ino, "err", err)
		}
		select {
		case <-time.After(emptyCloseInterval):
		case <-f.ctx.Done():
		}
	}
}
