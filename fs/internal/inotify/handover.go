package inotify

import (
	"context"
	"fmt"
)

// Handover holds the events that an Emitter has not emitted yet, for its successor in a reload. It
// is encoded with encoding/gob.
type Handover struct {
	Names  []Difference
	Events []NodeEvents
	Index  uint64 // newest log index that it covers
}

// Difference describes a change that inotify watchers have not been told about yet. Watchers
// believe that Name refers to the node Shown, whereas after the change it refers to Actual.
//
// If Name is zero, the change is the deletion of the node Shown. A rename is encoded as two
// Differences.
type Difference struct {
	Name          Name
	Shown, Actual Entry
	IsMove        bool // Actual was moved here
	HasSource     bool // for a move: the preceding Difference holds the old name
	Replaces      bool // for a move: it overwrote an existing node
}

// NodeEvents holds one node's pending events in a Handover.
type NodeEvents struct {
	Node   uint64 // 0 for a TouchLink
	Events Events
	Name   Name // the node's name at the time of the events; zero for its current name
	Before int  // how many Differences of the Handover come after these events
}

// Pause stops the Emitter once its current system call returns. If ctx expires first, Pause fails
// and the Emitter keeps running.
func (r *Emitter) Pause(ctx context.Context) error {
	if err := r.gate.Pause(ctx); err != nil {
		return fmt.Errorf("inotify: a system call on the mount is hanging: %w", err)
	}
	return nil
}

// Resume restarts a paused Emitter. It does nothing if the Emitter is not paused.
func (r *Emitter) Resume() { r.gate.Resume() }

// Export returns the events that a paused Emitter has not emitted yet. It omits the conditional
// events scheduled by [Emitter.EmitIfStillBlocking].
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

// Import queues the events that the previous Emitter did not get to. It must be called before any
// other changes are added.
func (r *Emitter) Import(h Handover) {
	r.AddChanges(h.Index, func(*EntryChanges) { r.backlog.Import(h) })
}

// Export returns the changes whose inotify events have not been emitted yet, in order. Changes to
// names go in h.Names, and other events, such as IN_MODIFY, in h.Events. The change that is
// currently being emitted is included.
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

// Import fills an empty Backlog with the changes that [Backlog.Export] returned.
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
		case !d.Shown.isNone():
			b.push(Step{Kind: Delete, Name: d.Name, Entry: d.Shown})
		case !d.Actual.isNone():
			b.push(Step{Kind: Create, Name: d.Name, Entry: d.Actual})
		}
	}

	for n := range b.byName {
		b.NoteSeen(n) // assume that programs have seen every name, since that is not handed over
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
