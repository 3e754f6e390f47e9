package inotify

import (
	"cmp"
	"container/list"
	"slices"
)

const (
	// maxExact is the length of a Backlog from which on changes of one name are merged. So many
	// steps take about a second.
	maxExact = 1024
	// maxPending is the length from which on changes are dropped. The kernel queues as many events
	// for a watcher (fs.inotify.max_queued_events).
	maxPending = 16384
)

// A Backlog holds the steps that watchers have not been shown, in the order of the log. It is a
// pure data structure. The zero value is empty.
//
// A short backlog has one step for each change of a name. In a long one a name that comes and goes
// has none, and its directory gets IN_ATTRIB. A name that a program has found still gets an event
// when it goes, and a file that was moved to its name still gets IN_MOVED_TO. No step ever moves
// towards the end, so a name that changes all the time is shown too.
type Backlog struct {
	steps   list.List // of *pendingStep
	byName  map[Name][]*pendingStep
	touches map[uint64]*pendingStep // the last Touch of each node

	current   *Step // the step that is being shown
	isRaised  bool  // the kernel raises the events of current, whatever comes now
	mergeFrom int   // in place of maxExact; 0: maxExact
}

// pendingStep is a step in a Backlog.
type pendingStep struct {
	Step
	element  *list.Element
	wasFound bool // a program has found the name that the step gives to its node
}

// Len returns the number of steps that have not begun.
func (b *Backlog) Len() int { return b.steps.Len() }

func (b *Backlog) isLong() bool { return b.Len() >= cmp.Or(b.mergeFrom, maxExact) }

// AddName adds that a name was created.
func (b *Backlog) AddName(n Name, e Entry) { b.add(Step{Kind: Create, Name: n, Entry: e}) }

// RemoveName adds that a name was removed.
func (b *Backlog) RemoveName(n Name, e Entry) {
	if _, isMerged := b.cancelArrival(n, e); !isMerged {
		b.add(Step{Kind: Delete, Name: n, Entry: e})
	}
}

// MoveName adds that a name was moved. replaces says that the new name has led to another node.
func (b *Backlog) MoveName(from, to Name, e Entry, replaces bool) {
	events, isMerged := b.cancelArrival(from, e)
	if isMerged {
		from = Name{}
	}
	if last := b.lastChange(to); replaces && b.isLong() && last != nil && last.Kind == Move && last.To == to {
		last.Entry = e // its IN_MOVED_TO is still to come
		if !from.isNone() {
			b.add(Step{Kind: Delete, Name: from, Entry: e})
		}
	} else {
		b.add(Step{Kind: Move, Name: from, To: to, Entry: e, Replaces: replaces})
	}
	if events != 0 {
		b.AddEvents(to, e.Ino, events)
	}
}

// EndNode adds that a node has ended for good.
func (b *Backlog) EndNode(e Entry) { b.add(Step{Kind: DeleteSelf, Entry: e}) }

// AddEvents adds events of a node that has a name now; zero: they are raised for the name that it
// has by then. They join those that are pending for the node, unless the name has changed since.
func (b *Backlog) AddEvents(n Name, node uint64, events Events) {
	last := b.touches[node]
	switch {
	case last != nil && (last.Name == n || n.isNone()):
		last.Events |= events
	case last != nil && b.isLong():
		b.remove(last)
		b.AddEvents(n, node, events|last.Events)
	case len(b.touches) < maxPending:
		b.push(Step{Kind: Touch, Name: n, Entry: Entry{Ino: node}, Events: events})
	}
}

// NoteFound notes that a program has found a name. It may wait for the name to go.
func (b *Backlog) NoteFound(n Name) {
	if last := b.lastChange(n); last != nil {
		last.wasFound = true
	}
}

// MarkShown drops the pending events of a name: the kernel has raised newer ones, for a call that
// was not the Raiser's.
func (b *Backlog) MarkShown(n Name) {
	if n.isNone() {
		return
	}
	for _, p := range slices.Clone(b.byName[n]) {
		b.dropName(p, n)
	}
	if c := b.current; c != nil && !b.isRaised && (c.Name == n || c.To == n) {
		b.current = nil
		if rest, ok := c.without(n); ok {
			p := &pendingStep{Step: rest}
			p.element = b.steps.PushFront(p)
			for _, name := range p.names() {
				b.byName[name] = slices.Insert(b.byName[name], 0, p)
			}
		}
	}
}

// BeginStep returns the next step, which EndStep ends. It returns false if there is none.
func (b *Backlog) BeginStep() (Step, bool) {
	if b.Len() == 0 {
		return Step{}, false
	}
	p := b.steps.Front().Value.(*pendingStep)
	b.remove(p)
	b.current, b.isRaised = &p.Step, false
	return p.Step, true
}

// EndStep ends the step that BeginStep returned.
func (b *Backlog) EndStep() { b.current = nil }

// CurrentStep returns the step that has begun and not ended, or nil.
func (b *Backlog) CurrentStep() *Step { return b.current }

// cancelArrival drops the step that gave a name to a node which loses it now, if the backlog is
// long and no watcher needs the two. events are the pending ones of the node under that name.
func (b *Backlog) cancelArrival(n Name, e Entry) (events Events, ok bool) {
	last := b.lastChange(n)
	if !b.isLong() || last == nil || !last.arrivesAt(n) || last.Replaces {
		return 0, false
	}
	if last.wasFound && !slices.ContainsFunc(b.byName[n], func(p *pendingStep) bool { return p.leaves(n) }) {
		return 0, false
	}
	b.dropName(last, n)
	if touch := b.touches[e.Ino]; touch != nil && touch.Name == n {
		events = touch.Events
		b.remove(touch)
	}
	b.AddEvents(Name{}, n.Parent, Attrib)
	return events, true
}

// lastChange returns the last step that creates, removes or moves a name, or nil.
func (b *Backlog) lastChange(n Name) *pendingStep {
	for _, p := range slices.Backward(b.byName[n]) {
		if p.Kind != Touch {
			return p
		}
	}
	return nil
}

// add adds a step that is no Touch. If there is no room, it adds IN_ATTRIB instead.
func (b *Backlog) add(s Step) {
	if b.Len()-len(b.touches) < maxPending {
		b.push(s)
	} else {
		b.addSubstitute(&s)
	}
}

// addSubstitute adds IN_ATTRIB in place of a step, so that watchers read the directory again.
func (b *Backlog) addSubstitute(s *Step) {
	if s.Kind == DeleteSelf {
		b.AddEvents(Name{}, s.Entry.Ino, Attrib)
	}
	for _, n := range s.names() {
		b.AddEvents(Name{}, n.Parent, Attrib)
	}
}

// names returns the names of the step that are not zero.
func (s *Step) names() []Name { return slices.DeleteFunc([]Name{s.Name, s.To}, Name.isNone) }

func (b *Backlog) push(s Step) {
	if b.byName == nil {
		b.byName, b.touches = make(map[Name][]*pendingStep), make(map[uint64]*pendingStep)
	}
	p := &pendingStep{Step: s}
	p.element = b.steps.PushBack(p)
	for _, n := range p.names() {
		b.byName[n] = append(b.byName[n], p)
	}
	if s.Kind == Touch {
		b.touches[s.Entry.Ino] = p
	}
}

// dropName changes a step so that it raises no event of a name.
func (b *Backlog) dropName(p *pendingStep, n Name) {
	if rest, ok := p.without(n); ok {
		b.unlist(p, n)
		p.Step = rest
	} else {
		b.remove(p)
	}
}

func (b *Backlog) remove(p *pendingStep) {
	b.steps.Remove(p.element)
	for _, n := range p.names() {
		b.unlist(p, n)
	}
	if b.touches[p.Entry.Ino] == p {
		delete(b.touches, p.Entry.Ino)
	}
}

// unlist takes a step from the list of a name.
func (b *Backlog) unlist(p *pendingStep, n Name) {
	b.byName[n] = slices.DeleteFunc(b.byName[n], func(q *pendingStep) bool { return q == p })
	if len(b.byName[n]) == 0 {
		delete(b.byName, n)
	}
}
