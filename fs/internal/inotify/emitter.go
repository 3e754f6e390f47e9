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

// Mount is the mount on which events are raised.
type Mount interface {
	// OpenRoot opens the root directory with O_PATH, by raw system calls. It returns false if the
	// mount is not at its mount point.
	OpenRoot() (fd int, ok bool)
	// PathByNumber returns the path, relative to the root, by which the Raiser's thread reaches a
	// node that has no name.
	PathByNumber(node uint64) string
	// UnwatchedPath returns a path, relative to the root, that no other thread can use. The file
	// system takes it for the zero Name.
	UnwatchedPath() string
	// HasNode reports whether the kernel has cached a node.
	HasNode(node uint64) bool
	// DropName drops a name from the kernel's cache.
	DropName(parent uint64, name string)
	// AwaitInvalidations waits until the kernel's cache reflects the log up to an index, or stop is
	// closed.
	AwaitInvalidations(index uint64, stop <-chan struct{})
}

// Tree is the actual tree.
type Tree interface {
	// NameOf returns the name of a node. It returns the zero Name and false if the node has none,
	// like the root.
	NameOf(node uint64) (Name, bool)
	// LinksOf returns the names that a file has besides that of NameOf.
	LinksOf(node uint64) []Name
	// IsDir reports whether a node exists and is a directory.
	IsDir(node uint64) bool
	// AwaitChanges waits until all changes that the tree shows have been added to the Raiser.
	AwaitChanges()
	// Root returns the node of the root directory.
	Root() uint64
}

// Options are the options of a Raiser. All fields are required.
type Options struct {
	Mount  Mount
	Tree   Tree
	Logger *slog.Logger
}

// Emitter raises the inotify events of one mount, from a goroutine of its own. Functions that add
// changes only record them, so they never block.
type Emitter struct {
	mount  Mount
	tree   Tree
	logger *slog.Logger
	thread *thread.Thread

	gate pause.Gate    // passed before the system calls of each step
	wake chan struct{} // capacity 1
	stop chan struct{}
	done chan struct{}

	isBusy atomic.Bool // the backlog may have steps

	mu            sync.Mutex
	backlog       Backlog
	writtenFiles  map[uint64]*time.Timer   // by node: see AddWrite
	blockingLocks map[uint64][]func() bool // by node: see RaiseIfStillBlocking
	movedDirs     []uint64                 // see lookUpMovedDirs
	index         uint64                   // of the newest log entry whose changes were added
	// whether the kernel has looked up Name and To of the current step in the current call
	lookedUp [2]bool
	// not nil if the current call is for a staged node: see raiseAtStagedName
	stagedEntry *Entry
	// the current call of a Move has opened both directories
	isRenaming bool
	// the current call of a Move is for the directory itself: see movesActualDir
	movesActual bool
	started     bool
	closed      bool
}

// New returns a Raiser. It records changes, but raises no events before Start.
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

// Start starts the goroutine that raises events. The mount must already answer requests. After
// Close, Start does nothing.
func (r *Emitter) Start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.closed {
		r.started = true
		go r.run()
	}
}

// closeTimeout is how long Close waits for a system call that hangs. None should hang after the
// connection has ended.
const closeTimeout = 10 * time.Second

// Close stops the Raiser and waits for its current system call. So the requests of the mount must
// still be answered, or the connection must have ended. A second call is harmless.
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
		r.logger.Warn("inotify: a system call in the mount does not return")
	}
}

// EmitIfStillBlocking raises IN_ATTRIB of a node if one of its locks still blocks a request a
// moment later. It waits for that moment because most locks are released as soon as they block a
// request. isBlocking reports whether the lock still blocks one.
func (r *Emitter) EmitIfStillBlocking(node uint64, isBlocking func() bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.blockingLocks) < maxPending {
		r.blockingLocks[node] = append(r.blockingLocks[node], isBlocking)
		r.wakeUp()
	}
}

// After its work the Raiser rests for restFactor times as long as the work took, within these
// bounds. There is an upper bound because the work may have spent its time waiting.
const (
	minPause    = 5 * time.Millisecond
	maxPause    = 100 * time.Millisecond
	pauseFactor = 4
)

// run is the Raiser's goroutine.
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

// maxStepsPerBatch is how many steps are shown before a rest.
const maxStepsPerBatch = 128

// emitPending shows pending steps.
func (r *Emitter) emitPending() {
	cached := make(cachedNodes)
	for n := 0; n < maxStepsPerBatch && r.emitNext(cached); n++ {
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.wakeIfPending()
}

// runAfterInvalidations makes system calls for the changes of the log up to an index, but not while the Raiser is
// paused. It returns false if the Raiser is stopped.
//
// A program that gets an event must find the change, so the invalidations come first. They may be
// seconds behind. A Pause does not wait for them: Export includes what was begun and is not raised.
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

// cachedNodes are the nodes that the kernel was found to have cached since the last rest.
type cachedNodes map[uint64]bool

// isCached reports whether the kernel has cached a node. It asks the kernel again until the node is
// cached, because a process may look it up at any time.
func (r *Emitter) isCached(cached cachedNodes, node uint64) bool {
	if !cached[node] && r.mount.HasNode(node) {
		cached[node] = true
	}
	return cached[node]
}

// emitNext shows the next step to watchers. It returns false if there is none.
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
			r.logger.Debug("inotify: cannot raise an event", "node", s.Entry.Ino, "name", s.Name.Name, "to", s.To.Name, "err", err)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if err != nil && s.Kind != Touch && r.backlog.CurrentStep() != nil {
			r.backlog.addFallbackEvent(&s)
		}
		r.backlog.FinishStep()
	})
}

// isWatchable reports whether the kernel has cached a node that gets an event from a step. A node
// that is not cached has no watchers.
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

// wakeIfPending wakes the goroutine if there are events to raise. The caller holds mu.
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
