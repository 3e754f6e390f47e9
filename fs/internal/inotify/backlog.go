package inotify

import (
	"cmp"
	"container/list"
	"slices"
)

const (
	// A Backlog with at least maxExact steps is long, and merges the changes of one name. Showing
	// that many steps takes about a second.
	maxUnmergedSteps = 1024
	// A Backlog with maxPending steps drops further changes. The kernel queues the same number of
	// events for a watcher (fs.inotify.max_queued_events).
	maxPending = 16384
	// So many nodes can have events that wait for room in a Backlog. It is the default limit of
	// files.
	maxOverflow = 1 << 20
)

// A Backlog holds the steps that watchers have not been shown, in the order of the log. It is a
// pure data structure. The zero value is empty.
//
// A short backlog has one step for each change of a name. In a long backlog, a name that is created
// and removed again has no step, and its directory gets IN_ATTRIB instead. A name that a program
// has found still gets an event when it is removed, and a file that was moved to its name still
// gets IN_MOVED_TO. No step ever moves towards the end of the backlog, so a name that changes all
// the time is shown too.
type Backlog struct {
	steps        list.List // of *pendingStep
	byName       map[Name][]*pendingStep
	touches      map[uint64]*pendingStep // the last Touch of each node
	deletedNodes map[uint64]Entry        // the nodes that have a DeleteSelf
	// the events of the nodes that came when touches was full; they become steps as it empties
	overflow map[uint64]Events

	current        *Step // the step that is being shown
	isEmitted      bool  // the call for current was permitted, so its events cannot be dropped
	mergeThreshold int   // tests set it to replace maxExact; 0 means maxExact
}

// pendingStep is a step in a Backlog.
type pendingStep struct {
	Step
	element *list.Element
	wasSeen bool // a program has found the name that the step gives to its node
}

// Len returns the number of steps that have not begun.
func (b *Backlog) Len() int { return b.steps.Len() }

func (b *Backlog) isLong() bool { return b.Len() >= cmp.Or(b.mergeThreshold, maxUnmergedSteps) }

// AddName records that a name was created.
func (b *Backlog) AddName(n Name, e Entry) { b.add(Step{Kind: Create, Name: n, Entry: e}) }

// RemoveName records that a name was removed.
func (b *Backlog) RemoveName(n Name, e Entry) {
	if _, isMerged := b.cancelArrival(n, e); !isMerged {
		b.add(Step{Kind: Delete, Name: n, Entry: e})
	}
}

// MoveName records that a name was moved. replaces says that the new name led to another node
// before.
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

// DeleteNode records that a node has ended for good.
func (b *Backlog) DeleteNode(e Entry) {
	delete(b.overflow, e.Ino)
	b.add(Step{Kind: DeleteSelf, Entry: e})
}

// AddEvents records events of a node, which has the name n at this moment. If n is zero, the events
// are raised for the name that the node has when they are shown. They are merged with the pending
// events of the node, unless its name has changed since those.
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
	case len(b.overflow) < maxOverflow || b.overflow[node] != 0:
		if b.overflow == nil {
			b.overflow = make(map[uint64]Events)
		}
		b.overflow[node] |= events
	}
}

// AddLinkEvents records events of a further name of a file, for the watchers of its directory.
func (b *Backlog) AddLinkEvents(n Name, events Events) {
	if steps := b.byName[n]; len(steps) > 0 && steps[len(steps)-1].Kind == TouchLink {
		steps[len(steps)-1].Events |= events
	} else {
		b.add(Step{Kind: TouchLink, Name: n, Events: events})
	}
}

// takeOverflow turns events that wait for room into steps, as far as there is room.
func (b *Backlog) takeOverflow() {
	if len(b.overflow) == 0 {
		b.overflow = nil // a map keeps the memory of its largest size
	}
	for node, events := range b.overflow {
		if len(b.touches) >= maxPending {
			break
		}
		delete(b.overflow, node)
		b.AddEvents(Name{}, node, events)
	}
}

// MarkMovedSelf notes that the call of a Move has raised IN_MOVE_SELF of its directory.
func (b *Backlog) MarkMovedSelf(s *Step) {
	if p := b.touches[s.Entry.Ino]; p != nil && p.Name == s.To && p.Events&MoveSelf != 0 {
		p.Events = p.Events&^MoveSelf | Attrib
	}
}

// NoteSeen notes that a program has found a name. That program may now wait for the removal of the
// name.
func (b *Backlog) NoteSeen(n Name) {
	if last := b.lastChange(n); last != nil {
		last.wasSeen = true
	}
}

// MarkEmitted drops the pending events of a name: the kernel has raised newer ones, for a call that
// was not the Raiser's.
func (b *Backlog) MarkEmitted(n Name) {
	if n.isNone() {
		return
	}
	for _, p := range slices.Clone(b.byName[n]) {
		b.dropName(p, n)
	}
	if c := b.current; c != nil && !b.isEmitted && (c.Name == n || c.To == n) {
		b.current = nil
		if rest, ok := c.withoutName(n); ok {
			p := &pendingStep{Step: rest}
			p.element = b.steps.PushFront(p)
			for _, name := range p.names() {
				b.byName[name] = slices.Insert(b.byName[name], 0, p)
			}
		}
	}
}

// StartStep returns the next step, which EndStep ends. It returns false if there is none.
func (b *Backlog) StartStep() (Step, bool) {
	if b.Len() == 0 {
		return Step{}, false
	}
	p := b.steps.Front().Value.(*pendingStep)
	b.remove(p)
	b.takeOverflow()
	b.current, b.isEmitted = &p.Step, false
	return p.Step, true
}

// FinishStep ends the step that BeginStep returned.
func (b *Backlog) FinishStep() { b.current = nil }

// CurrentStep returns the step that has begun and not ended, or nil.
func (b *Backlog) CurrentStep() *Step { return b.current }

// cancelArrival is called when a node loses a name. It drops the pending step that gave the node
// this name, if the backlog is long and no watcher needs to see either change. It also drops the
// pending events of the node under that name, and returns them.
func (b *Backlog) cancelArrival(n Name, e Entry) (events Events, ok bool) {
	last := b.lastChange(n)
	if !b.isLong() || last == nil || !last.addsName(n) || last.Replaces {
		return 0, false
	}
	if last.wasSeen && !slices.ContainsFunc(b.byName[n], func(p *pendingStep) bool { return p.removesName(n) }) {
		return 0, false
	}
	for _, p := range slices.Clone(b.byName[n][slices.Index(b.byName[n], last):]) {
		if p.Kind != Touch { // last, and a TouchLink after it
			b.dropName(p, n)
		}
	}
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
		if p.Kind != Touch && p.Kind != TouchLink {
			return p
		}
	}
	return nil
}

// add adds a step of any kind but Touch. If there is no room, it adds IN_ATTRIB instead.
func (b *Backlog) add(s Step) {
	if b.Len()-len(b.touches) < maxPending {
		b.push(s)
	} else {
		b.addFallbackEvent(&s)
	}
}

// addFallbackEvent adds IN_ATTRIB in place of a step, so that watchers read the directory again.
func (b *Backlog) addFallbackEvent(s *Step) {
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
		b.byName, b.touches, b.deletedNodes = make(map[Name][]*pendingStep), make(map[uint64]*pendingStep), make(map[uint64]Entry)
	}
	p := &pendingStep{Step: s}
	p.element = b.steps.PushBack(p)
	for _, n := range p.names() {
		b.byName[n] = append(b.byName[n], p)
	}
	switch s.Kind {
	case Touch:
		b.touches[s.Entry.Ino] = p
	case DeleteSelf:
		b.deletedNodes[s.Entry.Ino] = s.Entry
	}
}

// dropName changes a step so that it raises no event of a name.
func (b *Backlog) dropName(p *pendingStep, n Name) {
	if rest, ok := p.withoutName(n); ok {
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
	if p.Kind == DeleteSelf {
		delete(b.deletedNodes, p.Entry.Ino)
	}
}

// unlist takes a step from the list of a name.
func (b *Backlog) unlist(p *pendingStep, n Name) {
	b.byName[n] = slices.DeleteFunc(b.byName[n], func(q *pendingStep) bool { return q == p })
	if len(b.byName[n]) == 0 {
		delete(b.byName, n)
	}
}
