package agreement

import (
	"slices"
	"strconv"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A model predicts what the packages do. This file has its state, and moves requests through the
// daemon's own queues. As in the daemon, a key first needs an intent in the directory's queue.
type model struct {
	setup     setup
	scenario  scenario
	actors    map[int]*actor
	files     map[string]*file // the keys, the directory, and the slots by their numbers
	directory *file
	locks     []*lock // those that are held or requested, in the order of their latest requests
	followers []*follower
	lastTask  int

	// touched has the names of the locks that the latest step has used. Only their files are read
	// afterwards, because those reads are most of a scenario's cost.
	touched map[string]bool

	timing timing

	// chooseSlot says which of the free slots an actor gets, because the packages may take any.
	chooseSlot func(a *actor, free []string) string

	// hasStrays is set once a call has given up before it was seen in a queue. Its request may still
	// arrive, and then holds or wants the lock for a moment.
	hasStrays       bool
	hasLingered     bool
	isUnpredictable bool
}

type actor struct {
	number       int
	blocks       []*block // the innermost last
	waiting      *lock    // the request or conversion that it waits for
	outcomes     []string // of its latest call; any of them is right
	lastBlock    *block   // the one that has ended last
	explicitLock *lock    // its latest on the directory, even after the release
}

// A block is one call that takes locks, and then the code that runs under them.
type block struct {
	step        step
	actor       *actor
	task        int
	locks       []*lock
	remaining   []string // the names that it has yet to request
	hasResigned bool
}

type file struct {
	name      string
	queue     queue.Queue[*lock]
	isCovered bool // by the lock on the directory
	contents  contents
	lastToken int

	// These are only for keys; see model_values_test.go.
	exists    bool
	isKeyFile bool  // as of its latest existence
	term      *lock // the leader whose value goes with its lock, or nil
	// isTentative is set from the file's creation until a certain grant. A request that gives up
	// before then may not have created the file, or may leave it behind for a while.
	isTentative bool
}

type lock struct {
	block      *block
	name       string
	file       *file      // nil while it waits for a slot
	mode       queue.Mode // None unless it is held
	request    queue.Mode // None unless it waits
	isTry      bool
	token      int      // counts the file's writers; 0 below PW
	contents   contents // as of the grant, or of its own write
	expiresIn  int      // ms; 0 unless its TTL ends within the current step
	hasWritten bool
	isLost     bool
	wanted     certainty
}

type certainty int

const (
	no certainty = iota
	maybe
	yes
)

func newModel(s setup, sc scenario) *model {
	m := &model{setup: s, scenario: sc, actors: map[int]*actor{}, files: map[string]*file{}, lastTask: actorCount}
	m.chooseSlot = func(_ *actor, free []string) string { return free[0] }
	for number := 1; number <= actorCount; number++ {
		m.actors[number] = &actor{number: number, outcomes: []string{"ok"}}
	}
	for _, name := range slices.Concat(sc.keys, slotNumbers(), []string{directoryName}) {
		m.files[name] = &file{name: name, queue: queue.New[*lock](queue.EX)}
	}
	for _, key := range sc.keys {
		m.files[key].isCovered = !sc.locksParent || !s.isStandIn() // two stand-ins are unrelated
	}
	m.directory = m.files[directoryName]
	return m
}

func slotNumbers() (names []string) {
	for slot := 1; slot <= slotCount; slot++ {
		names = append(names, strconv.Itoa(slot))
	}
	return names
}

func (a *actor) isWaiting() bool { return a.waiting != nil }
func (a *actor) isIdle() bool    { return a.waiting == nil }
func (a *actor) isInBlock() bool { return a.isIdle() && len(a.blocks) > 0 }
func (a *actor) canNest() bool   { return a.isIdle() && len(a.blocks) < maxNesting }

func (a *actor) innermostBlock() *block { return a.blocks[len(a.blocks)-1] }

func (a *actor) finish(outcomes ...string) {
	a.waiting = nil
	a.outcomes = outcomes
}

// findLock returns the innermost lock with a name, or nil.
func (a *actor) findLock(name string) *lock {
	for _, b := range slices.Backward(a.blocks) {
		for _, l := range b.locks {
			if l.name == name {
				return l
			}
		}
	}
	return nil
}

func (b *block) isLost() bool {
	return slices.ContainsFunc(b.locks, func(l *lock) bool { return l.isLost })
}

func (l *lock) isHeld() bool    { return l.mode != queue.None }
func (l *lock) isWaiting() bool { return l.request != queue.None }
func (l *lock) isKey() bool     { return l.name != directoryName && l.name != slotName }
func (l *lock) isCovered() bool { return l.file != nil && l.file.isCovered }

func (m *model) findLocks(matches func(*lock) bool) (found []*lock) {
	for _, l := range m.locks {
		if matches(l) {
			found = append(found, l)
		}
	}
	return found
}

func (m *model) holdersOf(f *file) []*lock {
	return m.findLocks(func(l *lock) bool { return l.file == f && l.isHeld() })
}

func (m *model) waitersFor(name string) []*lock {
	return m.findLocks(func(l *lock) bool { return l.name == name && l.isWaiting() })
}

// continueBlock requests a block's next lock, or enters the block if it has them all.
func (m *model) continueBlock(b *block) {
	switch {
	case len(b.remaining) > 0:
		l := &lock{block: b, name: b.remaining[0], file: m.files[b.remaining[0]]}
		b.remaining = b.remaining[1:]
		b.locks = append(b.locks, l)
		if l.isKey() {
			m.prepareFile(l)
		}
		m.startRequest(l, b.step)
	case b.step.CancelAfter > 0:
		m.releaseAll(b)
		b.actor.finish("ok", "canceled")
	default:
		b.actor.blocks = append(b.actor.blocks, b)
		for _, l := range b.locks {
			l.wanted = min(l.wanted, maybe) // nobody was listening for a request that has since given up
		}
		b.startTTLs()
		if b.step.Explicit {
			b.actor.explicitLock = b.locks[0]
		}
		b.actor.finish("ok")
	}
}

// startRequest starts a request or a conversion, which settle then moves along.
func (m *model) startRequest(l *lock, s step) {
	l.request = s.mode()
	l.isTry = s.Try
	m.touched[l.name] = true
	l.block.actor.waiting = l
	l.block.actor.outcomes = []string{"waits"}
	m.forget(l)
	m.locks = append(m.locks, l)
	m.checkNewRequest(l)
}

// settle moves all requests as far as they can go.
func (m *model) settle() {
	m.noteWanted(maybe)
	for slices.ContainsFunc(m.findLocks((*lock).isWaiting), m.advance) {
		m.noteWanted(maybe)
	}
	m.checkWaiters()
	m.deleteUnusedFiles()
	if m.expireLocks() {
		m.settle()
	}
}

// advance reports whether a request has moved.
func (m *model) advance(l *lock) bool {
	if m.queueOf(l) == nil && l.block.step.TTL == briefTTL {
		m.timing.canBeTooSlow = true
	}
	switch intent := l.request.Intent(); {
	case l.file == nil:
		return m.takeSlot(l)
	case m.queueOf(l) != nil:
		return false
	case l.isCovered() && !m.directory.queue.GrantedMode(l).Covers(intent):
		m.enqueue(l, m.directory, intent)
	case l.file.queue.GrantedMode(l) != l.request:
		m.enqueue(l, l.file, l.request)
	default:
		m.grant(l)
	}
	return true
}

// queueOf returns the queue in which a request waits, or nil.
func (m *model) queueOf(l *lock) *queue.Queue[*lock] {
	for _, f := range []*file{m.directory, l.file} {
		if f != nil && f.queue.WantedMode(l) != queue.None {
			return &f.queue
		}
	}
	return nil
}

func (m *model) enqueue(l *lock, f *file, mode queue.Mode) {
	r := queue.Request[*lock]{Holder: l, Mode: mode}
	if f == m.directory {
		// A task's keys and its locks on the directory do not exclude each other.
		r.OwnEntries = m.findLocks(func(other *lock) bool {
			return other != l && other.block.task == l.block.task && (l.isKey() || other.isKey())
		})
	}
	if f.queue.GrantedMode(l) == queue.None {
		f.queue.Request(r)
	} else {
		f.queue.Convert(r)
	}
	if f.queue.IsConverting(l) {
		f.queue.Promote(l)
	}
}

func (m *model) takeSlot(l *lock) bool {
	free := slices.DeleteFunc(slotNumbers(), func(name string) bool { return !m.files[name].queue.Empty() })
	if len(free) == 0 {
		return false
	}
	name := free[0]
	if l.block.step.CancelAfter == 0 {
		name = m.chooseSlot(l.block.actor, free)
	}
	l.file = m.files[name]
	return true
}

func (m *model) grant(l *lock) {
	oldMode := l.mode
	l.mode = l.request
	m.endWait(l)
	l.contents = l.file.contents
	if l.block.step.CancelAfter == 0 {
		l.file.isTentative = false
	}

	switch {
	case !l.mode.Writes():
		l.token = 0
		l.hasWritten = false
	case !oldMode.Writes():
		l.file.lastToken++
		l.token = l.file.lastToken
	}
	if l.mode == oldMode {
		l.wanted = min(l.wanted, maybe)
	} else {
		l.wanted = no
	}

	if l.block.step.Extend > 0 {
		m.timing.outlastsTTL = true
	}

	if oldMode == queue.None {
		m.continueBlock(l.block)
	} else {
		l.block.actor.finish("ok")
	}
}

// endWait leaves a lock with only the places in the queues that its mode needs.
func (m *model) endWait(l *lock) {
	l.request = queue.None
	m.touched[l.name] = true
	if !l.mode.Writes() {
		l.eraseTermValue()
	}
	if l.file != nil {
		l.file.queue.Cancel(l)
		l.file.queue.Lower(l, l.mode)
	}
	if l.isKey() {
		m.directory.queue.Cancel(l)
		m.directory.queue.Lower(l, l.mode.Intent())
	}
}

// refuse fails an actor's call. A conversion keeps its old mode, and a set gives back its keys.
func (m *model) refuse(a *actor, outcomes ...string) {
	m.checkWithdrawal(a.waiting)
	if l := a.waiting; slices.Contains(a.blocks, l.block) {
		m.endWait(l)
	} else {
		m.releaseAll(l.block)
	}
	a.finish(outcomes...)
}

func (m *model) releaseAll(b *block) {
	for _, l := range b.locks {
		m.release(l)
	}
}

func (m *model) release(l *lock) {
	l.mode = queue.None
	m.endWait(l)
	m.forget(l)
}

func (m *model) forget(l *lock) {
	m.locks = slices.DeleteFunc(m.locks, func(other *lock) bool { return other == l })
}

// noteWanted tells the holders that are in a request's way. A try-lock does not count.
func (m *model) noteWanted(c certainty) {
	for _, waiter := range m.findLocks((*lock).isWaiting) {
		if waiter.isTry {
			continue
		}
		for _, holder := range m.findLocks((*lock).isHeld) {
			switch {
			case slices.Contains(m.holdersInTheWay(waiter), holder) && !m.mayWaitAtGate(waiter):
				holder.wanted = max(holder.wanted, c)
			case conflicts(waiter, holder, holder.mode):
				// The request has yet to pass the gate or the directory, or is searching for a free slot.
				holder.wanted = max(holder.wanted, maybe)
			case waiter.name == directoryName && holder.isKey() && conflicts(waiter, holder, holder.request):
				// A waiting conversion can already have its intent. Only a mount reports that.
				holder.wanted = max(holder.wanted, maybe)
			}
		}
	}
}

// holdersInTheWay returns the locks that block a request in the queue where it waits.
func (m *model) holdersInTheWay(waiter *lock) []*lock {
	isAtDirectory := waiter.isKey() && m.queueOf(waiter) == &m.directory.queue
	return m.findLocks(func(l *lock) bool {
		return l.isHeld() && conflicts(waiter, l, l.mode) && (!isAtDirectory || l.file == m.directory)
	})
}

// conflicts reports whether another lock excludes a request, if that lock has the given mode.
func conflicts(waiter, other *lock, mode queue.Mode) bool {
	isExempt := waiter.name != other.name && waiter.block.task == other.block.task
	return !isExempt && modesConflict(waiter, other, mode)
}

// modesConflict is like conflicts, but ignores tasks.
func modesConflict(waiter, other *lock, mode queue.Mode) bool {
	switch {
	case waiter.name == other.name:
		return waiter != other && !queue.Compatible(waiter.request, mode)
	case waiter.isCovered() && other.name == directoryName:
		return !queue.Compatible(waiter.request.Intent(), mode)
	case waiter.name == directoryName && other.isCovered():
		return !queue.Compatible(waiter.request, mode.Intent())
	default:
		return false
	}
}
