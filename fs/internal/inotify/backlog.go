package inotify

import (
	"cmp"
	"container/list"
	"slices"
)

const (
	// maxUnmergedSteps is the length at which a Backlog starts to merge changes that affect the
	// same name. Emitting the events for that many changes takes about a second.
	maxUnmergedSteps = 1024
	// maxPending is the length at which a Backlog starts dropping changes. It matches the number of
	// events that the kernel queues per watcher (fs.inotify.max_queued_events).
	maxPending = 16384
	// maxOverflow limits the number of nodes in Backlog.overflow, which stores events while the
	// queue is full. It equals the default limit on the number of files in the tree.
	maxOverflow = 1 << 20
)

// A Backlog holds the changes whose inotify events have not been emitted yet, in log order. Each is
// stored as a [Step]. A Backlog is a pure data structure, and the zero value is empty.
//
// A long Backlog merges changes in order to catch up. If a name is created and then removed,
// watchers get only an IN_ATTRIB for the directory. Merging has three limits:
//
//   - If a program has looked up a name, its removal is still reported.
//   - A file that was renamed into place still gets IN_MOVED_TO.
//   - A queued change is never postponed, so a constantly changing name is not starved.
type Backlog struct {
	steps        list.List // of *pendingStep
	byName       map[Name][]*pendingStep
	touches      map[uint64]*pendingStep // the last Touch of each node
	deletedNodes map[uint64]Entry        // nodes with a pending DeleteSelf
	// overflow stores events, by node, while the queue is full. The events move to the queue once
	// there is space.
	overflow map[uint64]Events

	current        *Step // the step being emitted
	isEmitted      bool  // current's system call has been permitted, so it cannot be dropped
	mergeThreshold int   // overrides maxUnmergedSteps in tests; 0 for the default
}

// pendingStep is a change that is queued in a Backlog, waiting for its inotify events to be
// emitted.
type pendingStep struct {
	Step
	element *list.Element
	wasSeen bool // a program has looked up the name that this step adds
}

// Len returns the number of queued changes, not counting the one whose events are being emitted.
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

// MoveName records a rename. If replaces is true, the rename overwrote an existing node.
func (b *Backlog) MoveName(from, to Name, e Entry, replaces bool) {
	events, isMerged := b.cancelArrival(from, e)
	if isMerged {
		from = Name{}
	}
	last := b.lastChange(to)
	hasPendingMove := last != nil && last.Kind == Move && last.To == to
	if replaces && b.isLong() && hasPendingMove {
		last.Entry = e // the earlier move's IN_MOVED_TO is still pending, and covers this one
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

// DeleteNode records that a node has been permanently deleted.
func (b *Backlog) DeleteNode(e Entry) {
	delete(b.overflow, e.Ino)
	b.add(Step{Kind: DeleteSelf, Entry: e})
}

// AddEvents records events for a node. The first argument is the node's current name, or the zero
// Name to use whatever name the node has when the events are emitted. The events are merged with
// any that are pending for the node, unless those were recorded under a different name.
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

// AddLinkEvents records events for an additional hard link to a file. They reach only the watchers
// of the link's directory.
func (b *Backlog) AddLinkEvents(n Name, events Events) {
	if steps := b.byName[n]; len(steps) > 0 && steps[len(steps)-1].Kind == TouchLink {
		steps[len(steps)-1].Events |= events
	} else {
		b.add(Step{Kind: TouchLink, Name: n, Events: events})
	}
}

// takeOverflow moves events from b.overflow to the queue, until none are left or the queue is full
// again.
func (b *Backlog) takeOverflow() {
	if len(b.overflow) == 0 {
		b.overflow = nil // free the map, which never shrinks by itself
	}
	for node, events := range b.overflow {
		if len(b.touches) >= maxPending {
			break
		}
		delete(b.overflow, node)
		b.AddEvents(Name{}, node, events)
	}
}

// MarkMovedSelf records that the directory moved by s has already received IN_MOVE_SELF. To avoid a
// duplicate, it replaces the directory's queued MoveSelf event with a plain IN_ATTRIB.
func (b *Backlog) MarkMovedSelf(s *Step) {
	if p := b.touches[s.Entry.Ino]; p != nil && p.Name == s.To && p.Events&MoveSelf != 0 {
		p.Events = p.Events&^MoveSelf | Attrib
	}
}

// NoteSeen records that a program has successfully looked up a name. Because the program knows that
// the name exists, it must get an event when the name is removed, even if the Backlog is merging
// changes.
func (b *Backlog) NoteSeen(n Name) {
	if last := b.lastChange(n); last != nil {
		last.wasSeen = true
	}
}

// MarkEmitted drops the pending events for a name that a local program has just changed. The kernel
// reports a local change itself, so the pending events would arrive out of order.
func (b *Backlog) MarkEmitted(n Name) {
	if n.isNone() {
		return
	}
	for _, p := range slices.Clone(b.byName[n]) {
		b.dropName(p, n)
	}
	// Drop the name from the current step too, unless its system call has already been permitted.
	// Requeue whatever is left of the step.
	if c := b.current; c != nil && !b.isEmitted && c.hasName(n) {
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

// StartStep removes the oldest change from the queue, so that the caller can emit its events.
// CurrentStep returns that change until FinishStep is called. StartStep returns false if the
// backlog is empty.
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

// FinishStep completes the step that StartStep returned.
func (b *Backlog) FinishStep() { b.current = nil }

// CurrentStep returns the change whose inotify events are being emitted, or nil.
func (b *Backlog) CurrentStep() *Step { return b.current }

// cancelArrival tries to shorten a long backlog when the name n is removed or renamed. If the
// change that added n is still queued, and no watcher needs to see it, cancelArrival drops that
// change and returns true. The caller then omits the removal too.
//
// Any events queued for the node e under that name are removed and returned.
func (b *Backlog) cancelArrival(n Name, e Entry) (events Events, ok bool) {
	last := b.lastChange(n)
	if !b.isLong() {
		return 0, false
	}
	isNewName := last != nil && last.addsName(n) && !last.Replaces
	if !isNewName {
		return 0, false
	}
	if last.wasSeen && !slices.ContainsFunc(b.byName[n], func(p *pendingStep) bool { return p.removesName(n) }) {
		return 0, false
	}

	for _, p := range slices.Clone(b.byName[n][slices.Index(b.byName[n], last):]) {
		if p.Kind != Touch { // last itself, and any TouchLink after it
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

// lastChange returns the newest queued change that creates, removes or moves a name, or nil.
func (b *Backlog) lastChange(n Name) *pendingStep {
	for _, p := range slices.Backward(b.byName[n]) {
		if p.Kind != Touch && p.Kind != TouchLink {
			return p
		}
	}
	return nil
}

// add queues a change, or falls back to an IN_ATTRIB event if the backlog is full. To queue a
// change of kind Touch, use AddEvents.
func (b *Backlog) add(s Step) {
	if b.Len()-len(b.touches) < maxPending {
		b.push(s)
	} else {
		b.addFallbackEvent(&s)
	}
}

// addFallbackEvent queues IN_ATTRIB in place of a change whose own events cannot be emitted, for
// example because the backlog is full. The event prompts watchers to rescan the directory.
func (b *Backlog) addFallbackEvent(s *Step) {
	if s.Kind == DeleteSelf {
		b.AddEvents(Name{}, s.Entry.Ino, Attrib)
	}
	for _, n := range s.names() {
		b.AddEvents(Name{}, n.Parent, Attrib)
	}
}

// names returns the names that the step affects: Name and To, omitting either if it is zero.
func (s *Step) names() []Name { return slices.DeleteFunc([]Name{s.Name, s.To}, Name.isNone) }

func (b *Backlog) push(s Step) {
	if b.byName == nil {
		b.byName = make(map[Name][]*pendingStep)
		b.touches = make(map[uint64]*pendingStep)
		b.deletedNodes = make(map[uint64]Entry)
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

// dropName modifies or removes a queued change so that it emits no event for the name n.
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

// unlist removes a queued change from b.byName[n].
func (b *Backlog) unlist(p *pendingStep, n Name) {
	b.byName[n] = slices.DeleteFunc(b.byName[n], func(q *pendingStep) bool { return q == p })
	if len(b.byName[n]) == 0 {
		delete(b.byName, n)
	}
}
