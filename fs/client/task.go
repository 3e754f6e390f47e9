package client

// This file decides which task a request belongs to. The daemon lets one task lock both a directory
// and the files below it, but makes different tasks exclude each other.
//
// A request joins the task of a directory's lock only if the caller passes that lock, as the parent
// of a sublock or in a context. A goroutine's other requests share a task too, which lets the
// daemon find deadlocks among goroutines, and spares a nested key the pause behind a wanted
// directory. That is a guess, so it is never made where it would get a key past another lock.

import (
	"context"
	"slices"
	"strings"
	"sync"
)

// A task is a set of requests and locks that the daemon treats as one owner's.
type task struct {
	number    uint32 // see ioc.Request.Task
	members   memberSet
	users     int  // the members, and the goroutines whose task it is
	isRetired bool // a lock may have outlived its HeldLock, so the number must not be reused

	directories []ownDirectory
}

// An ownDirectory is a task's lock on a directory of a mount; see own_directories_linux.go.
type ownDirectory struct {
	member   *taskMember
	mode     func() Mode
	isUnseen func() bool // reports whether the daemon cannot see this process
}

// A taskMember is a request, and then its lock. A nil *taskMember belongs to the whole process.
type taskMember struct {
	task      *task
	goroutine uint64
	path      string // absolute
	kind      memberKind
	isBlock   bool        // its goroutine releases it when a callback returns
	parent    *taskMember // of a sublock
	admitted  []string    // the paths of the locks in its task that it may pass

	mode     Mode         // 0 until the request is sent
	knownEnd func() error // see heldKey; may be nil
	hasLeft  bool
	changed  chan struct{} // nil unless somebody waits for it to leave or to change its mode
}

type memberKind uint8

const (
	pathMember      memberKind = iota // requested by a function that takes a path
	keyMember                         // a key of Locks
	directoryMember                   // the directory of Locks
	slotMember                        // one of Slots
)

// newKeyMember must run on the application's goroutine.
func newKeyMember(file string, r keyRequest) *taskMember {
	m := &taskMember{goroutine: goroutineID(), path: lockedPath(file), kind: keyMember, isBlock: r.isBlock, parent: r.parent}
	if m.path != file {
		m.kind = directoryMember
	}
	return m
}

// lockedPath returns the path of the file or directory that a lock file stands for.
func lockedPath(file string) string { return strings.TrimSuffix(file, "/"+directoryName) }

func (m *taskMember) taskNumber() uint32 {
	if m == nil {
		return 0
	}
	return m.task.number
}

// dir returns the parent of m's path, with a final slash.
func (m *taskMember) dir() string { return m.path[:strings.LastIndexByte(m.path, '/')+1] }

func (m *taskMember) isAbove(other *taskMember) bool {
	rest, hasPrefix := strings.CutPrefix(other.path, m.path)
	return hasPrefix && strings.HasPrefix(rest, "/")
}

func (m *taskMember) hasEnded() bool { return m.hasLeft || (m.knownEnd != nil && m.knownEnd() != nil) }

// admits reports whether a request passes m if it has m's context. A directory that is locked as a
// key admits nobody, and between two locks by path, only LockReentrant passes a task on.
func (m *taskMember) admits(request *taskMember) bool {
	switch m.kind {
	case directoryMember:
		return m.isAbove(request) || m.path == request.path
	case pathMember:
		return m.isAbove(request) && request.kind != pathMember
	default:
		return false
	}
}

// A taskRegistry has the tasks of the process. It reuses their numbers, because a busy process would
// run out of them within a day.
type taskRegistry struct {
	mu          sync.Mutex // also guards all tasks and their members
	goroutines  map[uint64]*goroutineLocks
	freeNumbers []uint32
	lastNumber  uint32
}

// goroutineLocks exists for as long as a goroutine has any requests or locks.
type goroutineLocks struct {
	members memberSet
	task    *task // that of its first request that has nothing to do with a directory's lock, or nil
}

var tasks = taskRegistry{goroutines: map[uint64]*goroutineLocks{}}

// join assigns m to a task. reentrant is the enclosing lock of LockReentrant, or nil.
func (r *taskRegistry) join(ctx context.Context, m, reentrant *taskMember) *taskMember {
	enclosing := enclosingLockOf(ctx)

	r.mu.Lock()
	defer r.mu.Unlock()
	own := r.goroutines[m.goroutine]
	if own == nil {
		own = &goroutineLocks{}
		r.goroutines[m.goroutine] = own
	}

	switch owner := m.findOwner(enclosing); {
	case owner != nil:
		m.task = owner.task
		m.admitted = append(slices.Clone(owner.admitted), owner.path)
	case m.kind == directoryMember:
		m.task = r.newTask()
	default:
		r.guessTask(m, own, enclosing, reentrant)
	}
	m.task.users++
	m.task.members.add(m)
	own.members.add(m)
	return m
}

// findOwner returns the innermost lock that the caller has passed and that admits m, or nil.
func (m *taskMember) findOwner(enclosing *enclosingLock) *taskMember {
	// If the parent's task has just ended, its number may already be another task's.
	if m.parent != nil && m.parent.task.users > 0 {
		return m.parent
	}
	return enclosing.find(func(outer *taskMember) bool { return outer.admits(m) })
}

// guessTask gives m the task of the work that it seems to be part of, or else a new one.
func (r *taskRegistry) guessTask(m *taskMember, own *goroutineLocks, enclosing *enclosingLock, reentrant *taskMember) {
	isSafe := func(t *task) bool { return t.members.findRelative(m, func(*taskMember) bool { return true }) == nil }
	isOwnDirectory := func(outer *taskMember) bool {
		return outer.kind == directoryMember && outer.goroutine == m.goroutine && isSafe(outer.task)
	}
	isNeighbor := func(outer *taskMember) bool {
		return m.kind == keyMember && outer.kind == keyMember && outer.dir() == m.dir() && isSafe(outer.task)
	}

	if reentrant != nil && !reentrant.hasLeft && isSafe(reentrant.task) {
		m.task = reentrant.task
	} else if directory := enclosing.find(isOwnDirectory); directory != nil && m.kind != pathMember {
		m.task = directory.task
		return
	} else if own.task != nil && isSafe(own.task) {
		m.task = own.task
	} else if neighbor := enclosing.find(isNeighbor); neighbor != nil {
		m.task = neighbor.task
	} else {
		m.task = r.newTask()
	}
	if own.task == nil {
		own.task = m.task
		own.task.users++
	}
}

func (r *taskRegistry) leave(m *taskMember) {
	if m == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	m.hasLeft = true
	m.noteChange()
	m.task.directories = slices.DeleteFunc(m.task.directories, func(d ownDirectory) bool { return d.member == m })
	m.task.members.remove(m)
	r.dropUser(m.task)

	own := r.goroutines[m.goroutine]
	own.members.remove(m)
	if !own.members.isEmpty() {
		return
	}
	delete(r.goroutines, m.goroutine)
	if own.task != nil {
		r.dropUser(own.task)
	}
}

// retire keeps later tasks from getting the number of m's task.
func (r *taskRegistry) retire(m *taskMember) {
	if m == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	m.task.isRetired = true
}

func (r *taskRegistry) newTask() *task {
	if last := len(r.freeNumbers) - 1; last >= 0 {
		number := r.freeNumbers[last]
		r.freeNumbers = r.freeNumbers[:last]
		return &task{number: number}
	}
	r.lastNumber++
	return &task{number: r.lastNumber}
}

func (r *taskRegistry) dropUser(t *task) {
	t.users--
	if t.users == 0 && !t.isRetired {
		r.freeNumbers = append(r.freeNumbers, t.number)
	}
}

// An enclosingLock is a lock from whose Context method a context is derived.
type enclosingLock struct {
	member *taskMember
	outer  *enclosingLock
}

type enclosingLockKey struct{}

func withEnclosingLock(ctx context.Context, m *taskMember) context.Context {
	if m == nil {
		return ctx
	}
	return context.WithValue(ctx, enclosingLockKey{}, &enclosingLock{member: m, outer: enclosingLockOf(ctx)})
}

func enclosingLockOf(ctx context.Context) *enclosingLock {
	e, _ := ctx.Value(enclosingLockKey{}).(*enclosingLock)
	return e
}

// find returns the innermost lock that matches and is still held, or nil.
func (e *enclosingLock) find(matches func(*taskMember) bool) *taskMember {
	for ; e != nil; e = e.outer {
		if !e.member.hasEnded() && matches(e.member) {
			return e.member
		}
	}
	return nil
}
