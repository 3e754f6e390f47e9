// This file routes notices to subscriptions.

package notice

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// Hub holds a host's subscriptions. They are indexed by resource, so that publishing a notice does
// not visit the subscriptions of unrelated resources. All exported fields must be set before first
// use.
type Hub struct {
	Memory   *memory.Ledger  // is charged for unread notices
	Limit    int             // the default of Filter.Limit
	Stopped  <-chan struct{} // when closed, makes every Wait return
	OnChange func()          // called, with no mutex held, after a subscription is added or closed

	count atomic.Int64

	mu         sync.Mutex
	byResource map[uint64]map[*Subscription]struct{} // by Filter.Ino
}

// Subscribe returns a subscription to the notices that f accepts. The caller must close it.
func (h *Hub) Subscribe(f Filter) *Subscription {
	if f.Limit <= 0 {
		f.Limit = h.Limit
	}
	s := &Subscription{hub: h, filter: f, charge: memory.Charge{UID: f.UID, Kind: memory.Notices}, ready: make(chan struct{})}
	h.add(s)
	h.OnChange()
	return s
}

// Publish delivers n to the matching subscriptions. The complete function must fill in the fields
// of n that are expensive to compute. It is called only if some subscription might match.
func (h *Hub) Publish(n *Notice, complete func(*Notice)) {
	subs := h.find(n)
	if len(subs) == 0 {
		return
	}
	complete(n)
	shared := n.copyToKeep()
	for _, s := range subs {
		s.offer(n, shared)
	}
}

// Len returns the number of subscriptions.
func (h *Hub) Len() int { return int(h.count.Load()) }

func (h *Hub) add(s *Subscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byResource == nil {
		h.byResource = make(map[uint64]map[*Subscription]struct{})
	}
	ino := s.filter.Ino
	if h.byResource[ino] == nil {
		h.byResource[ino] = make(map[*Subscription]struct{})
	}
	h.byResource[ino][s] = struct{}{}
	h.count.Add(1)
}

func (h *Hub) remove(s *Subscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	same := h.byResource[s.filter.Ino]
	if _, ok := same[s]; !ok {
		return
	}
	delete(same, s)
	if len(same) == 0 {
		delete(h.byResource, s.filter.Ino)
	}
	h.count.Add(-1)
}

// find returns the subscriptions that may want n: those for its resource, for its ancestors, and
// for the whole tree. Some kinds of notices go to all subscriptions.
func (h *Hub) find(n *Notice) (found []*Subscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	inos := append(make([]uint64, 0, 16), 0, n.Ino)
	if n.Kind.concernsAllStreams() {
		inos = slices.AppendSeq(inos, maps.Keys(h.byResource))
	}
	for _, dirs := range [...][]*state.Node{n.dirs, n.toDirs} {
		for _, dir := range dirs {
			inos = append(inos, dir.Ino)
		}
	}
	slices.Sort(inos)
	for _, ino := range slices.Compact(inos) {
		found = slices.AppendSeq(found, maps.Keys(h.byResource[ino]))
	}
	return found
}

// Resources returns the sorted inode numbers of all resources that have a subscription. It returns
// just the root if there are more than state.MaxWatches of them, or if a subscription covers the
// whole tree.
func (h *Hub) Resources() []uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byResource[0] != nil || h.byResource[state.Root] != nil || len(h.byResource) > state.MaxWatches {
		return []uint64{state.Root}
	}
	return slices.Sorted(maps.Keys(h.byResource))
}
