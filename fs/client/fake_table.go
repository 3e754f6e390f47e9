package client

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"
)

// A fakeTable decides which requests of a [FakeLocks] are granted. Its callers hold FakeLocks.mu.
type fakeTable struct {
	keepsValues bool
	files       map[string]*fakeFile // by name, including the directory
	directory   *fakeFile
	locksByTask map[*task]int // how many locks each task holds
	lastToken   uint64
	lastArrival uint64
	changed     chan struct{} // nil unless somebody awaits the next change
}

type fakeFile struct {
	name        string
	holders     []*fakeLock
	waiters     []*fakeLock // including the holders that wait for a conversion
	value       []byte
	writerToken uint64 // of the lock that has set the value
	isTermValue bool   // the value goes with that lock
	isInvalid   bool
	member      *fakeMember // nil unless one holds the name
}

// A fakeWait is a request or a conversion that has not been granted yet.
type fakeWait struct {
	mode    Mode
	arrival uint64
	place   int64 // of a conversion among the waiting ones; 0 at first, when it can pass them all
	granted chan struct{}
}

func newFakeTable(keepsValues bool) fakeTable {
	directory := &fakeFile{name: directoryName}
	return fakeTable{
		keepsValues: keepsValues,
		files:       map[string]*fakeFile{directoryName: directory},
		directory:   directory,
		locksByTask: map[*task]int{},
	}
}

func (t *fakeTable) ensureFile(name string) *fakeFile {
	if t.files[name] == nil {
		t.files[name] = &fakeFile{name: name, isInvalid: !t.keepsValues}
	}
	return t.files[name]
}

// request asks for a lock's first mode, or for a conversion. The channel is closed at the grant.
func (t *fakeTable) request(l *fakeLock, mode Mode, isTry bool) (<-chan struct{}, error) {
	t.lastArrival++
	wait := &fakeWait{mode: mode, arrival: t.lastArrival, granted: make(chan struct{})}
	l.wait = wait
	switch {
	case !t.isBlocked(l):
		t.grant(l)
		t.settle(l.file)
		return wait.granted, nil
	case isTry:
		l.wait = nil
		return nil, ErrBusy
	case l.mode != 0:
		wait.place = t.placeOf(l)
	}
	if t.closesCycle(l) {
		l.wait = nil
		return nil, ErrDeadlock
	}
	l.file.waiters = append(l.file.waiters, l)
	t.notifyHolders(t.neighbors(l.file))
	return wait.granted, nil
}

// remove releases a lock and withdraws its request. It is idempotent.
func (t *fakeTable) remove(l *fakeLock, cause error) {
	if l.held.Err() != nil {
		return
	}
	l.cancel(cause)
	if l.isUnfinished && l.mode.writes() {
		l.file.isInvalid = true
	}
	l.endTerm()
	if l.mode != 0 {
		l.file.holders = withoutLock(l.file.holders, l)
		t.locksByTask[l.member.task]--
		if t.locksByTask[l.member.task] == 0 {
			delete(t.locksByTask, l.member.task)
		}
	}
	tasks.leave(l.member)
	t.withdraw(l)
	if isKeyFile := !t.keepsValues && l.file != t.directory; isKeyFile && !l.file.isUsed() && len(l.file.value) == 0 {
		delete(t.files, l.file.name)
	}
}

// endTerm erases a term's value, because its lock is about to end or to be converted below PW.
func (l *fakeLock) endTerm() {
	if l.mode.writes() && l.file.isTermValue {
		l.file.value = nil
		l.file.isTermValue = false
		l.file.isInvalid = true
	}
}

func (t *fakeTable) withdraw(l *fakeLock) {
	l.wait = nil
	l.file.waiters = withoutLock(l.file.waiters, l)
	t.settle(l.file)
}

func withoutLock(locks []*fakeLock, l *fakeLock) []*fakeLock {
	return slices.DeleteFunc(locks, func(other *fakeLock) bool { return other == l })
}

func (file *fakeFile) isUsed() bool { return len(file.holders)+len(file.waiters) > 0 }

// settle grants all that a change to a file has made possible, and tells the holders and watchers.
func (t *fakeTable) settle(changed *fakeFile) {
	if t.directory.isUsed() {
		changed = t.directory
	}
	files := t.neighbors(changed)
	t.grantWaiters(files)
	t.notifyHolders(files)
	t.noteChange()
}

func (t *fakeTable) grantWaiters(files []*fakeFile) {
	for _, l := range waitersInOrder(files) {
		if t.isBlocked(l) {
			continue
		}
		// A conversion, or a task's first lock, can admit a request that we have already passed.
		mayAdmitOthers := l.mode != 0 || t.directory.isUsed()
		t.grant(l)
		if mayAdmitOthers {
			t.grantWaiters(files)
			return
		}
	}
}

func (t *fakeTable) notifyHolders(files []*fakeFile) {
	for _, file := range files {
		for _, holder := range file.holders {
			t.notifyIfBlocking(holder)
		}
	}
}

// neighbors returns the files whose locks can conflict with a lock on the given one.
func (t *fakeTable) neighbors(file *fakeFile) []*fakeFile {
	if file == t.directory {
		return slices.Collect(maps.Values(t.files))
	}
	return []*fakeFile{file, t.directory}
}

func waitersInOrder(files []*fakeFile) (waiters []*fakeLock) {
	for _, file := range files {
		waiters = append(waiters, file.waiters...)
	}
	slices.SortFunc(waiters, func(a, b *fakeLock) int { return cmp.Compare(a.wait.arrival, b.wait.arrival) })
	return waiters
}

func (t *fakeTable) grant(l *fakeLock) {
	if l.mode == 0 {
		l.file.holders = append(l.file.holders, l)
		t.locksByTask[l.member.task]++
		l.since = time.Now()
		l.startTTL()
	}
	if l.wait.mode.writes() && !l.mode.writes() {
		t.lastToken++
		l.token = t.lastToken
	}
	if !l.wait.mode.writes() {
		l.endTerm()
	}
	if l.mode != l.wait.mode {
		l.mode = l.wait.mode
		l.lastBlockedArrival = 0
		clearSignal(l.blocked)
	}
	close(l.wait.granted)
	l.wait = nil
	l.file.waiters = withoutLock(l.file.waiters, l)
}

// conflicts reports whether a waiter is excluded by another lock, if that has the given mode.
func (t *fakeTable) conflicts(waiter, other *fakeLock, mode Mode) bool {
	switch {
	case waiter.file == other.file:
		return waiter != other && mode.excludes(waiter.wait.mode)
	case waiter.member.task == other.member.task:
		return false
	case other.file == t.directory:
		return mode.excludes(waiter.wait.mode.intent())
	default:
		return mode.intent().excludes(waiter.wait.mode)
	}
}

// staysBehind reports whether a request must wait for another request. On one file, it does so even
// if their modes are compatible.
func (t *fakeTable) staysBehind(l, other *fakeLock) bool {
	isEarlier := other.wait.arrival < l.wait.arrival
	switch {
	case l.wait.mode == NL:
		return false
	case l.file != other.file:
		return isEarlier && !t.isNested(l) && t.conflicts(l, other, other.wait.mode)
	case t.mayPass(l, other):
		return false
	case l.mode != 0:
		return other.mode != 0 && l.wait.place != 0 && other.wait.place < l.wait.place
	default:
		return isEarlier || other.mode != 0
	}
}

// isNested reports whether a request's task has a lock, for which the directory may be waiting.
func (t *fakeTable) isNested(l *fakeLock) bool { return t.locksByTask[l.member.task] > 0 }

// mayPass reports whether another request for the same file could be waiting for l's task by way of
// the directory.
func (t *fakeTable) mayPass(l, other *fakeLock) bool {
	if !t.isNested(l) {
		return false
	}
	if l.file == t.directory {
		return t.holdsKey(l.member.task)
	}
	return slices.ContainsFunc(t.directory.holders, func(d *fakeLock) bool { return t.conflicts(other, d, d.mode) }) ||
		slices.ContainsFunc(t.directory.waiters, func(d *fakeLock) bool { return t.staysBehind(other, d) })
}

func (t *fakeTable) holdsKey(owner *task) bool {
	isOwned := func(l *fakeLock) bool { return l.member.task == owner && l.mode != NL }
	for _, file := range t.files {
		if file != t.directory && slices.ContainsFunc(file.holders, isOwned) {
			return true
		}
	}
	return false
}

// placeOf puts a conversion last among the waiting ones, or first if its lock blocks one of them.
func (t *fakeTable) placeOf(l *fakeLock) int64 {
	for _, other := range l.file.holders {
		if other.wait != nil && t.conflicts(other, l, l.mode) {
			return -int64(l.wait.arrival)
		}
	}
	return int64(l.wait.arrival)
}

// blockers yields the holders, conversions and earlier requests that a waiter has to wait for.
func (t *fakeTable) blockers(l *fakeLock) iter.Seq[*fakeLock] {
	return func(yield func(*fakeLock) bool) {
		for _, file := range t.neighbors(l.file) {
			for _, holder := range file.holders {
				if t.conflicts(l, holder, holder.mode) && !yield(holder) {
					return
				}
			}
			for _, other := range file.waiters {
				if t.staysBehind(l, other) && !yield(other) {
					return
				}
			}
		}
	}
}

func (t *fakeTable) isBlocked(l *fakeLock) bool {
	if l.file.member != nil && l.wait.mode != NL {
		return true
	}
	for range t.blockers(l) {
		return true
	}
	return false
}

// closesCycle reports whether a new wait must be refused as a deadlock.
func (t *fakeTable) closesCycle(l *fakeLock) bool {
	if l.mode != 0 {
		for other := range t.blockers(l) {
			if other.file == l.file && other.wait != nil && t.conflicts(other, l, l.mode) {
				return true // two conversions wait for each other
			}
		}
	}
	if !l.detectsDeadlocks() {
		return false
	}

	unvisited := map[uint64]*fakeLock{} // by goroutine
	for _, waiter := range waitersInOrder(t.neighbors(t.directory)) {
		if waiter.detectsDeadlocks() {
			unvisited[waiter.member.goroutine] = waiter
		}
	}
	for queue := []*fakeLock{l}; len(queue) > 0; queue = queue[1:] {
		for blocker := range t.blockers(queue[0]) {
			goroutine := blocker.member.goroutine
			if goroutine == queue[0].member.goroutine && !queue[0].options.DetectDeadlocks {
				continue // another goroutine may be converting the lock
			}
			if goroutine == l.member.goroutine {
				return true
			}
			if waiter := unvisited[goroutine]; waiter != nil {
				delete(unvisited, goroutine)
				queue = append(queue, waiter)
			}
		}
	}
	return false
}

// notifyIfBlocking tells a holder of the requests that it has started to block.
func (t *fakeTable) notifyIfBlocking(holder *fakeLock) {
	if !holder.wantsNotices {
		return
	}
	files := t.neighbors(holder.file)
	for _, l := range waitersInOrder(files) {
		if l.wait.arrival > holder.lastBlockedArrival && t.conflicts(l, holder, holder.mode) {
			holder.lastBlockedArrival = l.wait.arrival
			signal(holder.blocked)
		}
	}
}

// nextChange returns a channel that is closed when any lock or value changes.
func (t *fakeTable) nextChange() <-chan struct{} {
	if t.changed == nil {
		t.changed = make(chan struct{})
	}
	return t.changed
}

func (t *fakeTable) noteChange() {
	if t.changed != nil {
		close(t.changed)
		t.changed = nil
	}
}
