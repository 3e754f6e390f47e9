package client

// This file decides which task a request belongs to. The daemon lets one task lock both a directory
// and the files below it, but makes different tasks exclude each other.

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// A task is a goroutine that holds or requests locks, together with the goroutines that work for
// it.
type task struct {
	number    uint32 // see ioc.Request.Task
	members   int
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
	isKey     bool   // requested through Locks
	hasLeft   bool

	// An explicit member has its parent's task, or else one of its own. It neither adopts the task of
	// a goroutine or a context, nor passes its own on to them.
	isExplicit bool
	parent     *taskMember
}

// newKeyMember must run on the application's goroutine.
func newKeyMember(file string, r keyRequest) *taskMember {
	return &taskMember{
		goroutine:  goroutineID(),
		path:       lockedPath(file),
		isKey:      true,
		isExplicit: r.hasOwnTask || r.parent != nil,
		parent:     r.parent,
	}
}

func (m *taskMember) taskNumber() uint32 {
	if m == nil {
		return 0
	}
	return m.task.number
}

// A taskRegistry has the tasks of the process. It reuses their numbers, because a number is part of
// an alias, and opening a name that the kernel has never seen takes twice as long.
type taskRegistry struct {
	mu          sync.Mutex // also guards all tasks and their members
	byGoroutine map[uint64]goroutineTask
	freeNumbers []uint32
	lastNumber  uint32
}

// A goroutineTask is the task of a goroutine's first request. The goroutine stays in that task for
// as long as it has any requests or locks.
type goroutineTask struct {
	task     *task
	requests int
}

var tasks = taskRegistry{byGoroutine: map[uint64]goroutineTask{}}

// lockedPath returns the path of the file or directory that a lock file stands for.
func lockedPath(file string) string { return strings.TrimSuffix(file, "/"+directoryName) }

// join assigns m to a task. reentrant is the enclosing lock of LockReentrant, or nil.
func (r *taskRegistry) join(ctx context.Context, m, reentrant *taskMember) *taskMember {
	if m.isExplicit {
		return r.joinExplicitly(m)
	}
	enclosing := enclosingLockOf(ctx)

	r.mu.Lock()
	defer r.mu.Unlock()
	own := r.byGoroutine[m.goroutine]
	m.task = enclosing.findTask(m.isNestedIn)
	if m.task == nil && reentrant != nil && !reentrant.hasLeft {
		m.task = reentrant.task
	}
	if m.task == nil {
		m.task = own.task
	}
	if m.task == nil {
		m.task = enclosing.findTask(m.isKeyNextTo)
	}
	if m.task == nil {
		m.task = &task{number: r.takeNumber()}
	}

	m.task.members++
	if own.task == nil {
		own.task = m.task
		own.task.members++ // the goroutine itself
	}
	own.requests++
	r.byGoroutine[m.goroutine] = own
	return m
}

func (r *taskRegistry) joinExplicitly(m *taskMember) *taskMember {
	r.mu.Lock()
	defer r.mu.Unlock()
	// If the parent's task has just ended, its number may already be another task's.
	if m.parent != nil && m.parent.task.members > 0 {
		m.task = m.parent.task
	} else {
		m.task = &task{number: r.takeNumber()}
	}
	m.task.members++
	return m
}

func (r *taskRegistry) leave(m *taskMember) {
	if m == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	m.hasLeft = true
	m.task.directories = slices.DeleteFunc(m.task.directories, func(d ownDirectory) bool { return d.member == m })
	r.dropMember(m.task)
	if m.isExplicit {
		return
	}

	own := r.byGoroutine[m.goroutine]
	own.requests--
	r.byGoroutine[m.goroutine] = own
	if own.requests == 0 {
		delete(r.byGoroutine, m.goroutine)
		r.dropMember(own.task)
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

func (r *taskRegistry) takeNumber() uint32 {
	if last := len(r.freeNumbers) - 1; last >= 0 {
		number := r.freeNumbers[last]
		r.freeNumbers = r.freeNumbers[:last]
		return number
	}
	r.lastNumber++
	return r.lastNumber
}

func (r *taskRegistry) dropMember(t *task) {
	t.members--
	if t.members == 0 && !t.isRetired {
		r.freeNumbers = append(r.freeNumbers, t.number)
	}
}

// isNestedIn reports whether m needs the task of an enclosing lock in order to be granted. Between
// two locks by path, only LockReentrant passes a task on.
func (m *taskMember) isNestedIn(outer *taskMember) bool {
	isAboveOrBelow := strings.HasPrefix(m.path, outer.path+"/") || strings.HasPrefix(outer.path, m.path+"/")
	return isAboveOrBelow && (m.isKey || outer.isKey)
}

func (m *taskMember) isKeyNextTo(outer *taskMember) bool {
	return m.isKey && outer.isKey && filepath.Dir(m.path) == filepath.Dir(outer.path)
}

// An enclosingLock is a lock from whose Context method a context is derived.
type enclosingLock struct {
	member *taskMember
	outer  *enclosingLock
}

type enclosingLockKey struct{}

func withEnclosingLock(ctx context.Context, m *taskMember) context.Context {
	if m == nil || m.isExplicit {
		return ctx
	}
	return context.WithValue(ctx, enclosingLockKey{}, &enclosingLock{member: m, outer: enclosingLockOf(ctx)})
}

func enclosingLockOf(ctx context.Context) *enclosingLock {
	e, _ := ctx.Value(enclosingLockKey{}).(*enclosingLock)
	return e
}

// findTask returns the task of the innermost lock that matches and is still held, or nil.
func (e *enclosingLock) findTask(matches func(*taskMember) bool) *task {
	for ; e != nil; e = e.outer {
		if !e.member.hasLeft && matches(e.member) {
			return e.member.task
		}
	}
	return nil
}
