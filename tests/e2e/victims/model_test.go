package victims

import (
	"maps"
	"slices"
)

// model is the state of a program's processes, descriptors and locks, as Linux and the manual's
// locks.md define it. Its clock counts steps.
type model struct {
	clock      int
	processes  []*process // including those that have exited
	openFiles  []*openFile
	files      map[string]*file
	waiter     *waiter // at most one process waits, and only for the file a
	isReloaded bool    // all programs share one reload
	effect     effect  // of the current step
}

// effect says what a step does besides its own call.
type effect struct {
	isGrant bool   // the step grants a lock, to its own process or to the waiter
	waits   bool   // the call blocks
	wakes   string // the process whose blocked call returns
}

type process struct {
	name        string
	parent      *process // nil unless a process of the program started it
	startedAt   int
	hasExited   bool
	isLeader    bool // of a process group, so it cannot call setsid(2)
	descriptors map[int]descriptor
}

type descriptor struct {
	*openFile
	closesOnExec bool
}

// replay takes the steps that are possible, and returns the final state, those steps and their
// effects. It leaves out the steps that would fail.
func replay(steps program) (*model, program, []effect) {
	m := &model{files: map[string]*file{}}
	var taken program
	var effects []effect
	for _, s := range steps {
		if m.take(s) {
			taken = append(taken, s)
			effects = append(effects, m.effect)
		}
	}
	return m, taken, effects
}

// take takes a step. If that is not possible, it changes nothing and returns false.
func (m *model) take(s step) bool {
	m.clock++
	m.effect = effect{}
	if s.isReload() {
		wasReloaded := m.isReloaded
		m.isReloaded = true
		return !wasReloaded
	}
	if s.call == "start" {
		return m.startProcess(s.process, nil)
	}
	p := m.findProcess(s.process)
	if p == nil || !m.canAct(p) || !m.takeProcessStep(p, s) {
		return false
	}
	m.releaseClosedFiles()
	m.serveWaiter()
	return true
}

func (m *model) findProcess(name string) *process {
	for _, p := range m.processes {
		if p.name == name {
			return p
		}
	}
	return nil
}

func (m *model) canAct(p *process) bool {
	isWaiting := m.waiter != nil && m.waiter.process == p
	return !p.hasExited && !isWaiting
}

func (m *model) takeProcessStep(p *process, s step) bool {
	switch s.call {
	case "fork":
		return m.startProcess(s.args[0], p)
	case "open":
		return m.open(p, s)
	case "setsid":
		wasLeader := p.isLeader
		p.isLeader = true
		return !wasLeader
	case "exec":
		for _, number := range p.numbers() {
			if p.descriptors[number].closesOnExec {
				p.close(number)
			}
		}
		return true
	case "exit", "die":
		for _, number := range p.numbers() {
			if s.call == "die" {
				p.descriptors[number].mayRefuseWrites = true
			}
			p.close(number)
		}
		p.hasExited = true
		return true
	}
	d, isOpen := p.descriptors[s.number(0)]
	return isOpen && m.takeDescriptorStep(p, d.openFile, s)
}

func (m *model) takeDescriptorStep(p *process, f *openFile, s step) bool {
	switch s.call {
	case "close":
		p.close(s.number(0))
	case "dup":
		if s.number(0) == s.number(1) {
			return false
		}
		p.close(s.number(1))
		p.descriptors[s.number(1)] = descriptor{f, s.has("cloexec")}
	case "write":
		if !f.acceptsWrites() {
			return false
		}
		f.isWritten = true
	case "flock":
		return m.flock(p, f, s)
	case "lockf", "ofd":
		return m.lockRange(p, f, s)
	case "poll", "epoll", "select":
		if isListening(s) {
			f.listeners = append(f.listeners, p)
		}
	default:
		panic("unknown call " + s.call)
	}
	return true
}

func (m *model) startProcess(name string, parent *process) bool {
	if m.findProcess(name) != nil {
		return false
	}
	p := &process{name: name, parent: parent, startedAt: m.clock, isLeader: parent == nil}
	p.descriptors = map[int]descriptor{}
	if parent != nil {
		maps.Copy(p.descriptors, parent.descriptors)
	}
	m.processes = append(m.processes, p)
	return true
}

// numbers returns the numbers of the process's descriptors, in order.
func (p *process) numbers() []int { return slices.Sorted(maps.Keys(p.descriptors)) }

// numbersOf returns the numbers under which the process has the open file.
func (p *process) numbersOf(f *openFile) []int {
	return slices.DeleteFunc(p.numbers(), func(n int) bool { return p.descriptors[n].openFile != f })
}

func (p *process) has(f *openFile) bool { return len(p.numbersOf(f)) > 0 }

// close closes a descriptor if it is open. That releases all POSIX locks of the process on its file.
func (p *process) close(number int) {
	d, isOpen := p.descriptors[number]
	if !isOpen {
		return
	}
	delete(p.descriptors, number)
	d.file.releaseRanges(rangeOwner{process: p})
	if p != d.opener {
		return
	}
	d.isClosedByOpener = true
	if left := p.numbersOf(d.openFile); len(left) > 0 && slices.Max(left) <= standardError {
		d.wasRedirection = true
	}
}

const standardError = 2

func (m *model) releaseClosedFiles() {
	m.openFiles = slices.DeleteFunc(m.openFiles, func(f *openFile) bool {
		if slices.ContainsFunc(m.processes, func(p *process) bool { return p.has(f) }) {
			return false
		}
		f.file.releaseRanges(rangeOwner{openFile: f})
		return true
	})
}
