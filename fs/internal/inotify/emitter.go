package inotify

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/fs/internal/pause"
	"github.com/lockfs/lockfs/fs/internal/thread"
)

// Mount is the interface to the mount on which an Emitter emits events.
type Mount interface {
	// OpenRoot opens the root directory with O_PATH, using raw system calls. It returns false if
	// the mount is no longer at its mount point.
	OpenRoot() (fd int, ok bool)
	// PathByNumber returns a path, relative to the root, through which the Emitter's thread can
	// reach a node by inode number, even if the node has no name.
	PathByNumber(node uint64) string
	// UnwatchedPath returns a path, relative to the root, that only the Emitter's thread can see.
	// The Emitter renames to or from this path to emit IN_MOVED_FROM or IN_MOVED_TO alone. In calls
	// to the Emitter, the file system represents this path as the zero Name.
	UnwatchedPath() string
	// HasNode reports whether the kernel has cached a node.
	HasNode(node uint64) bool
	// DropName drops a name from the kernel's cache.
	DropName(parent uint64, name string)
	// AwaitInvalidations waits until the kernel's cache reflects the log up to an index, or until
	// the stop channel is closed.
	AwaitInvalidations(index uint64, stop <-chan struct{})
}

// Tree gives access to the current state of the replicated tree.
type Tree interface {
	// NameOf returns a node's name. It returns the zero Name and false for a node without one, such
	// as the root.
	NameOf(node uint64) (Name, bool)
	// LinksOf returns a file's other hard links, excluding the name that NameOf returns.
	LinksOf(node uint64) []Name
	// IsDir reports whether a node exists and is a directory.
	IsDir(node uint64) bool
	// AwaitChanges waits until every change that the tree already reflects has also been passed to
	// [Emitter.AddChanges].
	AwaitChanges()
	// Root returns the node of the root directory.
	Root() uint64
}

// Options configures an Emitter. All fields are required.
type Options struct {
	Mount  Mount
	Tree   Tree
	Logger *slog.Logger
}

// Emitter emits one mount's inotify events from a background goroutine. The methods that add
// changes only record them, and never block.
type Emitter struct {
	mount  Mount
	tree   Tree
	logger *slog.Logger
	thread *thread.Thread

	gate pause.Gate    // entered before each step's system calls
	wake chan struct{} // capacity 1
	stop chan struct{}
	done chan struct{}

	isBusy atomic.Bool // the backlog may have steps

	mu            sync.Mutex
	backlog       Backlog
	writtenFiles  map[uint64]*time.Timer   // by node: see AddWrite
	blockingLocks map[uint64][]func() bool // by node: see EmitIfStillBlocking
	movedDirs     []uint64                 // see lookUpMovedDirs
	index         uint64                   // newest log index whose changes have been added
	// lookedUp records which names the kernel has looked up during the Emitter's current system
	// call. Element 0 is for Step.Name, and element 1 for Step.To.
	lookedUp [2]bool
	// stagedEntry describes the placeholder inode to return when the kernel looks up the current
	// step's name. It is nil except during emitAtStagedName.
	stagedEntry *Entry
	// isRenaming is set just before the Emitter calls renameat(2). It distinguishes that call's
	// lookups from the earlier ones that open the source and target directories.
	isRenaming bool
	// movesActual is set while the Emitter's rename(2) moves a real directory, so that the
	// directory gets IN_MOVE_SELF. Otherwise, a Move step renames a placeholder inode. See
	// movesActualDir.
	movesActual bool
	started     bool
	closed      bool
}

// New returns an Emitter. It records changes immediately, but emits no events until Start is
// called.
func New(o Options) (*Emitter, error) {
	t, err := thread.New()
	if err != nil {
		return nil, err
	}
	return &Emitter{
		mount: o.Mount, tree: o.Tree, logger: o.Logger, thread: t,
		wake: make(chan struct{}, 1), stop: make(chan struct{}), done: make(chan struct{}),
		writtenFiles: make(map[uint64]*time.Timer), blockingLocks: make(map[uint64][]func() bool),
	}, nil
}

// Start starts the goroutine that emits events. The mount must already be serving requests. Start
// does nothing after Close.
func (r *Emitter) Start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.closed {
		r.started = true
		go r.run()
	}
}

// closeTimeout is how long Close waits for a hung system call. Calls should never hang once the
// connection has ended.
const closeTimeout = 10 * time.Second

// Close stops the Emitter and waits for its current system call to return. That call needs a reply
// from the mount, so the mount must keep serving requests unless the FUSE connection is already
// closed. It is safe to call Close twice.
func (r *Emitter) Close() {
	r.mu.Lock()
	wasClosed, started := r.closed, r.started
	r.closed = true
	r.mu.Unlock()

	if !wasClosed {
		close(r.stop)
	}
	if !started {
		if !wasClosed {
			r.thread.Close()
		}
		return
	}

	select {
	case <-r.done:
	case <-time.After(closeTimeout):
		r.logger.Warn("inotify: a system call on the mount is hanging")
	}
}

// EmitIfStillBlocking emits IN_ATTRIB for a node after a short delay, provided that the isBlocking
// callback then reports that a lock on the node is still blocking a request. The delay avoids
// needless events, since most locks are released soon after they start blocking a request.
func (r *Emitter) EmitIfStillBlocking(node uint64, isBlocking func() bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.blockingLocks) < maxPending {
		r.blockingLocks[node] = append(r.blockingLocks[node], isBlocking)
		r.wakeUp()
	}
}

// After each batch, the Emitter pauses for pauseFactor times as long as the batch took, within
// these bounds. Without maxPause, a batch that was slow only because it blocked would cause a
// needlessly long pause.
const (
	minPause    = 5 * time.Millisecond
	maxPause    = 100 * time.Millisecond
	pauseFactor = 4
)

// run emits events in batches, with a pause after each, until the Emitter is closed.
func (r *Emitter) run() {
	defer close(r.done)
	defer r.thread.Close()
	rest := time.NewTimer(0)
	defer rest.Stop()

	for {
		select {
		case <-r.stop:
			return
		case <-r.wake:
		}

		begin := time.Now()
		r.emitPending()
		blocking := r.takeBlockingLocks()
		rest.Reset(min(max(minPause, pauseFactor*time.Since(begin)), maxPause))
		select {
		case <-r.stop:
			return
		case <-rest.C:
		}

		for node, locks := range blocking {
			if slices.ContainsFunc(locks, func(isBlocking func() bool) bool { return isBlocking() }) {
				r.AddChanges(0, func(b *EntryChanges) { b.AddEvent(node, Attrib) })
			}
		}
	}
}

func (r *Emitter) takeBlockingLocks() map[uint64][]func() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.blockingLocks) == 0 {
		return nil
	}
	locks := r.blockingLocks
	r.blockingLocks = make(map[uint64][]func() bool)
	return locks
}

// maxStepsPerBatch is how many changes the Emitter turns into inotify events before it sleeps
// briefly.
const maxStepsPerBatch = 128

// emitPending emits the inotify events for one batch of queued changes, and schedules another batch
// if any changes remain.
func (r *Emitter) emitPending() {
	cached := make(cachedNodes)
	for n := 0; n < maxStepsPerBatch && r.emitNext(cached); n++ {
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.wakeIfPending()
}

// runAfterInvalidations runs a callback once the kernel's cache reflects the log up to the given
// index. This ensures that a program can see a change by the time it receives the inotify event. If
// the Emitter has been stopped, runAfterInvalidations returns false without running the callback.
//
// The callback never runs while the Emitter is paused for a reload. Invalidations can take seconds,
// so a reload does not wait for them; it hands the pending event over to the next daemon.
func (r *Emitter) runAfterInvalidations(index uint64, do func()) bool {
	r.mount.AwaitInvalidations(index, r.stop)
	if !r.gate.Enter(r.stop) {
		return false
	}
	defer r.gate.Leave()
	if r.isStopped() {
		return false
	}
	do()
	return true
}

// cachedNodes is a set of nodes that are known to be in the kernel's cache. Each call to
// emitPending starts with an empty set.
type cachedNodes map[uint64]bool

// isCached reports whether the kernel has cached a node. It memoizes positive results in the given
// set. Negative results are not memoized, because a process could look up the node at any moment.
func (r *Emitter) isCached(cached cachedNodes, node uint64) bool {
	if !cached[node] && r.mount.HasNode(node) {
		cached[node] = true
	}
	return cached[node]
}

// emitNext emits the inotify events for the next queued change. It returns false if there is no
// such change, or if the Emitter has been stopped.
func (r *Emitter) emitNext(cached cachedNodes) bool {
	r.lookUpMovedDirs()
	r.mu.Lock()
	s, ok := r.backlog.StartStep()
	index := r.index
	r.mu.Unlock()

	return ok && r.runAfterInvalidations(index, func() {
		var err error
		switch {
		case s.Kind == Touch:
			err = r.touch(&s, cached)
		case !r.isWatchable(&s, cached):
		case s.Kind == TouchLink:
			err = r.emitAtStagedName(s.Name, Entry{}, s.Events)
		default:
			err = r.emitNameChange(&s)
		}
		if err != nil {
			r.logger.Debug("inotify: cannot emit an event", "node", s.Entry.Ino, "name", s.Name.Name, "to", s.To.Name, "err", err)
		}

		r.mu.Lock()
		defer r.mu.Unlock()
		if err != nil && s.Kind != Touch && r.backlog.CurrentStep() != nil {
			r.backlog.addFallbackEvent(&s)
		}
		r.backlog.FinishStep()
	})
}

// isWatchable reports whether any program could be watching for the inotify events of the change s.
// Only nodes that the kernel has cached can have watchers.
func (r *Emitter) isWatchable(s *Step, cached cachedNodes) bool {
	if s.Kind == DeleteSelf {
		return r.mount.HasNode(s.Entry.Ino)
	}
	return slices.ContainsFunc(s.names(), func(n Name) bool { return r.isCached(cached, n.Parent) })
}

func (r *Emitter) isStopped() bool {
	select {
	case <-r.stop:
		return true
	default:
		return false
	}
}

// wakeIfPending wakes the Emitter's goroutine if there are events to emit. The caller holds mu.
func (r *Emitter) wakeIfPending() {
	r.isBusy.Store(r.backlog.Len() > 0)
	if r.backlog.Len() > 0 {
		r.wakeUp()
	}
}

func (r *Emitter) wakeUp() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}
