package inotify

import (
	"context"
	"fmt"
)

// Handover has the events that a Raiser has not raised yet, for the next Raiser of the mount. It is
// encoded by encoding/gob.
type Handover struct {
	Names  []Difference
	Events []NodeEvents
	Index  uint64 // of the newest log entry in it
}

// Difference is a change of a name, from Shown to Actual. If Name is zero, it says that the node
// Shown has ended. A move is written as two Differences, so that version 0.3 understands it.
type Difference struct {
	Name          Name
	Shown, Actual Entry
	IsMove        bool // Actual was moved here
	HasSource     bool // of a move: the previous Difference has the former name
	Replaces      bool // of a move
}

// NodeEvents are the pending events of a node.
type NodeEvents struct {
	Node   uint64 // 0 for a TouchLink
	Events Events
	Name   Name // the node's name at the time of the events; zero means its present name
	Before int  // how many Differences of the Handover come after these events
}

// Pause stops the Raiser after the system call that is under way. If that does not end before the
// context, the Raiser goes on.
func (r *Emitter) Pause(ctx context.Context) error {
	if err := r.gate.Pause(ctx); err != nil {
		return fmt.Errorf("inotify: a system call in the mount does not return: %w", err)
	}
	return nil
}

// Resume ends a Pause. Without one it does nothing.
func (r *Emitter) Resume() { r.gate.Resume() }

// Export returns what a paused Raiser has not raised. The blocking locks are not in it: see
// RaiseIfStillBlocking.
func (r *Emitter) Export() Handover {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.backlog.Export()
	h.Index = r.index
	for node := range r.writtenFiles {
		h.Events = append(h.Events, NodeEvents{Node: node, Events: CloseWrite})
		for _, link := range r.tree.LinksOf(node) {
			h.Events = append(h.Events, NodeEvents{Name: link, Events: CloseWrite})
		}
	}
	return h
}

// Import adds what the previous Raiser has not raised. It must be called before any change is
// added.
func (r *Emitter) Import(h Handover) {
	r.AddChanges(h.Index, func(*EntryChanges) { r.backlog.Import(h) })
}

// Export returns the steps in their order: changes of names in Names, and events of nodes in
// Events. A step that has begun counts as not shown.
func (b *Backlog) Export() (h Handover) {
	if b.current != nil {
		h.add(b.current)
	}
	for e := b.steps.Front(); e != nil; e = e.Next() {
		h.add(&e.Value.(*pendingStep).Step)
	}
	for i := range h.Events {
		h.Events[i].Before += len(h.Names)
	}
	for node, events := range b.overflow {
		h.Events = append(h.Events, NodeEvents{Node: node, Events: events})
	}
	return h
}

func (h *Handover) add(s *Step) {
	switch s.Kind {
	case Touch, TouchLink:
		h.Events = append(h.Events, NodeEvents{Node: s.Entry.Ino, Events: s.Events, Name: s.Name, Before: -len(h.Names)})
	case Create:
		h.Names = append(h.Names, Difference{Name: s.Name, Actual: s.Entry})
	case Move:
		if !s.Name.isNone() {
			h.Names = append(h.Names, Difference{Name: s.Name, Shown: s.Entry})
		}
		h.Names = append(h.Names, Difference{Name: s.To, Actual: s.Entry, IsMove: true, HasSource: !s.Name.isNone(), Replaces: s.Replaces})
	default:
		h.Names = append(h.Names, Difference{Name: s.Name, Shown: s.Entry})
	}
}

// Import adds the steps of another Backlog to an empty one.
func (b *Backlog) Import(h Handover) {
	var from Name
	for i, d := range h.Names {
		for ; len(h.Events) > 0 && h.Events[0].Before >= len(h.Names)-i; h.Events = h.Events[1:] {
			b.importEvents(h.Events[0])
		}
		switch {
		case i+1 < len(h.Names) && h.Names[i+1].HasSource:
			from = d.Name
		case d.IsMove:
			b.push(Step{Kind: Move, Name: from, To: d.Name, Entry: d.Actual, Replaces: d.Replaces})
			from = Name{}
		case d.Name.isNone():
			b.DeleteNode(d.Shown)
		default: // a Difference of version 0.3 may have both Shown and Actual
			if !d.Shown.isNone() {
				b.push(Step{Kind: Delete, Name: d.Name, Entry: d.Shown})
			}
			if !d.Actual.isNone() {
				b.push(Step{Kind: Create, Name: d.Name, Entry: d.Actual})
			}
		}
	}
	for n := range b.byName {
		b.NoteSeen(n) // it is not known which names programs have found
	}
	for _, e := range h.Events {
		b.importEvents(e)
	}
}

func (b *Backlog) importEvents(e NodeEvents) {
	if e.Node == 0 {
		b.AddLinkEvents(e.Name, e.Events)
	} else {
		b.AddEvents(e.Name, e.Node, e.Events)
	}
}
