package inotify

import (
	"context"
	"fmt"
)

// Handover is what a Raiser still has to raise, for the next one of the mount. It is encoded by encoding/gob.
type Handover struct {
	Names  []Difference
	Events []NodeEvents
	Index  uint64 // of the newest log entry in it
}

// Difference is a name that watchers know to lead to another node than it does. Without a Name it is a node that has ended: Shown.
type Difference struct {
	Name          Name
	Shown, Actual Entry
}

// NodeEvents are the pending events of a node.
type NodeEvents struct {
	Node   uint64
	Events Events
}

// Pause stops the Raiser after the system call that is under way. If that does not end before the context, the Raiser goes on.
func (r *Raiser) Pause(ctx context.Context) error {
	if err := r.gate.Pause(ctx); err != nil {
		return fmt.Errorf("inotify: a system call in the mount does not return: %w", err)
	}
	return nil
}

// Resume ends a Pause. Without one it does nothing.
func (r *Raiser) Resume() { r.gate.Resume() }

// Export returns what a paused Raiser has not raised. The blocking locks are not in it: see RaiseIfStillBlocking.
func (r *Raiser) Export() Handover {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := Handover{Names: r.names.Export(), Index: r.index}
	if r.touched.Node != 0 {
		h.Events = append(h.Events, r.touched)
	}
	for _, node := range r.eventOrder {
		h.Events = append(h.Events, NodeEvents{node, r.events[node]})
	}
	return h
}

// Import adds what the Raiser before has not raised. It must be called before all changes.
func (r *Raiser) Import(h Handover) {
	r.AddChanges(h.Index, func(*ChangeBatch) {
		r.names.Import(h.Names)
		for _, e := range h.Events {
			r.addEvent(e.Node, e.Events)
		}
	})
}

// Export returns the differences in their order. A step that has begun counts as not shown.
func (s *ShownNames) Export() (list []Difference) {
	switch c := s.current; {
	case c == nil:
	case c.Kind == Create:
		list = []Difference{{Name: c.Name, Actual: c.Entry}}
	case c.Kind == Move:
		list = []Difference{{Name: c.Name, Shown: c.Entry}, {Name: c.To, Actual: c.Entry}}
	default:
		list = []Difference{{Name: c.Name, Shown: c.Entry}}
	}
	for _, d := range s.queue {
		if !s.isObsolete(d) {
			list = append(list, Difference{d.Name, d.shown, d.actual})
		}
	}
	return list
}

// Import adds the differences of another ShownNames to one without any.
func (s *ShownNames) Import(list []Difference) {
	for _, d := range list {
		if d.Name == (Name{}) {
			s.EndNode(d.Shown)
		} else {
			s.change(d.Name, d.Shown, d.Actual)
		}
	}
}
