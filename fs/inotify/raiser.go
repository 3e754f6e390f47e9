package inotify

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/pause"
	"github.com/lockfs/lockfs/fs/thread"
)

// Mount is the mount on which events are raised.
type Mount interface {
	// OpenRoot opens the root directory with O_PATH, by raw system calls. It returns false if the mount is not at its mount point.
	OpenRoot() (fd int, ok bool)
	// PathByNumber returns the path, relative to the root, by which the Raiser's thread reaches a node that has no name.
	PathByNumber(node uint64) string
	// HasNode reports whether the kernel has cached a node.
	HasNode(node uint64) bool
	// DropName drops a name from the kernel's cache.
	DropName(parent uint64, name string)
	// AwaitInvalidations waits until the kernel's cache reflects the log up to an index, or stop is closed.
	AwaitInvalidations(index uint64, stop <-chan struct{})
}

// Tree is the actual tree.
type Tree interface {
	// NameOf returns the name of a node. It returns false if the node has none, like the root.
	NameOf(node uint64) (Name, bool)
	// Root returns the node of the root directory.
	Root() uint64
}

// Options are the options of a Raiser. All fields are required.
type Options struct {
	Mount  Mount
	Tree   Tree
	Logger *slog.Logger
}

// Raiser raises the inotify events of one mount, from a goroutine of its own. Functions that add changes only record them, so they never
// block.
type Raiser struct {
	mount  Mount
	tree   Tree
	logger *slog.Logger
	thread *thread.Thread

	gate pause.Gate    // passed before the system calls of each step
	wake chan struct{} // capacity 1
	stop chan struct{}
	done chan struct{}

	mu            sync.Mutex
	names         ShownNames
	events        map[uint64]Events        // pending events, by node
	eventOrder    []uint64                 // the nodes in events, in the order in which they were added
	blockingLocks map[uint64][]func() bool // by node: see RaiseIfStillBlocking
	index         uint64                   // of the newest log entry whose changes were added
	lookedUp      [2]bool                  // whether the kernel has looked up Name and To of the current step in the current call
	touched       NodeEvents               // the events that are being raised; zero: none
	started       bool
	closed        bool
}

// Events is a set of events of a node.
type Events uint8

const (
	Modify Events = 1 << iota // IN_MODIFY
	Attrib                    // IN_ATTRIB
)

// maxPending is how many changes of names, and how many events of nodes, may be pending. The kernel queues as many for a watcher
// (fs.inotify.max_queued_events).
const maxPending = 16384

// New returns a Raiser. It records changes, but raises no events before Start.
func New(o Options) (*Raiser, error) {
	t, err := thread.New()
	if err != nil {
		return nil, err
	}
	return &Raiser{
		mount: o.Mount, tree: o.Tree, logger: o.Logger, thread: t,
		wake: make(chan struct{}, 1), stop: make(chan struct{}), done: make(chan struct{}),
		events: make(map[uint64]Events), blockingLocks: make(map[uint64][]func() bool),
	}, nil
}

// Start starts the goroutine that raises events. The requests of the mount must be answered. After Close it does nothing.
func (r *Raiser) Start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.closed {
		r.started = true
		go r.run()
	}
}

// closeTimeout is how long Close waits for a system call that hangs. None should hang after the connection has ended.
const closeTimeout = 10 * time.Second

// Close stops the Raiser and waits for its current system call. So the requests of the mount must still be answered, or the connection must
// have ended. A second call is harmless.
func (r *Raiser) Close() {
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

// RaiseIfStillBlocking raises IN_ATTRIB of a node if a lock of it still blocks a request a moment later: most locks are released as soon as
// they block one. isBlocking reports whether the lock does.
func (r *Raiser) RaiseIfStillBlocking(node uint64, isBlocking func() bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.blockingLocks) < maxPending {
		r.blockingLocks[node] = append(r.blockingLocks[node], isBlocking)
		r.wakeUp()
	}
}

// addEvent adds an event of a node. The caller holds mu.
func (r *Raiser) addEvent(node uint64, e Events) {
	pending, isQueued := r.events[node]
	if !isQueued {
		if len(r.events) >= maxPending {
			return
		}
		r.eventOrder = append(r.eventOrder, node)
	}
	r.events[node] = pending | e
}

// After its work the Raiser rests for restFactor times as long as the work took, within these bounds. The upper one is there because the
// work may have been waiting.
const (
	minRest    = 5 * time.Millisecond
	maxRest    = 100 * time.Millisecond
	restFactor = 4
)

// run is the Raiser's goroutine.
func (r *Raiser) run() {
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
		r.raisePending()
		blocking := r.takeBlockingLocks()
		rest.Reset(min(max(minRest, restFactor*time.Since(begin)), maxRest))
		select {
		case <-r.stop:
			return
		case <-rest.C:
		}
		for node, locks := range blocking {
			if slices.ContainsFunc(locks, func(isBlocking func() bool) bool { return isBlocking() }) {
				r.AddChanges(0, func(b *ChangeBatch) { b.AddEvent(node, Attrib) })
			}
		}
	}
}

func (r *Raiser) takeBlockingLocks() map[uint64][]func() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.blockingLocks) == 0 {
		return nil
	}
	locks := r.blockingLocks
	r.blockingLocks = make(map[uint64][]func() bool)
	return locks
}

// maxBeforeRest is how many changes of names, and how many events of nodes, are raised before a rest.
const maxBeforeRest = 64

// raisePending raises pending events: first those of names, so that a created node exists for its own events.
func (r *Raiser) raisePending() {
	cached := make(cachedNodes)
	for n := 0; n < maxBeforeRest && r.raiseNextName(cached); n++ {
	}
	for n := 0; n < maxBeforeRest && r.raiseNextEvent(cached); n++ {
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.wakeIfPending()
}

// work makes system calls for the changes of the log up to an index, but not while the Raiser is
// paused. It returns false if the Raiser is stopped.
//
// A program that gets an event must find the change, so the invalidations come first. They may be
// seconds behind. A Pause does not wait for them: Export includes what was begun and is not raised.
func (r *Raiser) work(index uint64, do func()) bool {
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

// isCached reports whether the kernel has cached a node. It asks the kernel again until the node is cached, because a process may look it
// up at any time.
func (r *Raiser) isCached(cached cachedNodes, node uint64) bool {
	if !cached[node] && r.mount.HasNode(node) {
		cached[node] = true
	}
	return cached[node]
}

// raiseNextName shows the next change of a name to watchers. It returns false if there is none.
func (r *Raiser) raiseNextName(cached cachedNodes) bool {
	r.mu.Lock()
	s, ok := r.names.BeginStep()
	index := r.index
	r.mu.Unlock()
	return ok && r.work(index, func() {
		if r.isWatchable(&s, cached) {
			if err := r.show(&s); err != nil {
				r.logger.Debug("inotify: cannot show a change of a name", "name", s.Name.Name, "to", s.To.Name, "err", err)
				r.addDirectoryEvents(&s)
			}
		}
		r.mu.Lock()
		r.names.EndStep()
		r.mu.Unlock()
	})
}

// isWatchable reports whether the kernel has cached a node that gets an event from a step. A node that is not cached has no watchers.
func (r *Raiser) isWatchable(s *Step, cached cachedNodes) bool {
	switch s.Kind {
	case DeleteSelf:
		return r.mount.HasNode(s.Entry.Ino)
	case Move:
		return r.isCached(cached, s.Name.Parent) || r.isCached(cached, s.To.Parent)
	}
	return r.isCached(cached, s.Name.Parent)
}

// addDirectoryEvents adds an IN_ATTRIB in place of a step that failed, so that watchers read the directory again.
func (r *Raiser) addDirectoryEvents(s *Step) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch s.Kind {
	case DeleteSelf:
		r.addEvent(s.Entry.Ino, Attrib)
	case Move:
		r.addEvent(s.To.Parent, Attrib)
		fallthrough
	default:
		r.addEvent(s.Name.Parent, Attrib)
	}
	r.wakeUp()
}

// raiseNextEvent raises the pending events of one node. It returns false if there is none.
func (r *Raiser) raiseNextEvent(cached cachedNodes) bool {
	r.mu.Lock()
	if len(r.eventOrder) == 0 {
		r.mu.Unlock()
		return false
	}
	node := r.eventOrder[0]
	r.eventOrder = r.eventOrder[1:]
	if len(r.eventOrder) == 0 {
		r.eventOrder = nil
	}
	events := r.events[node]
	delete(r.events, node)
	name, hasName := r.tree.NameOf(node)
	r.touched = NodeEvents{node, events}
	index := r.index
	r.mu.Unlock()
	return r.work(index, func() {
		if r.isCached(cached, node) || hasName && r.isCached(cached, name.Parent) {
			if err := r.touch(node, events); err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ESTALE) {
				r.logger.Debug("inotify: cannot raise an event", "node", node, "err", err)
			}
		}
		r.mu.Lock()
		r.touched = NodeEvents{}
		r.mu.Unlock()
	})
}

func (r *Raiser) isStopped() bool {
	select {
	case <-r.stop:
		return true
	default:
		return false
	}
}

// wakeIfPending wakes the goroutine if there are events to raise. The caller holds mu.
func (r *Raiser) wakeIfPending() {
	if r.names.Len()+len(r.eventOrder) > 0 {
		r.wakeUp()
	}
}

func (r *Raiser) wakeUp() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}
