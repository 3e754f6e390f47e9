// How a notice finds the subscriptions that may want it.

package notice

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// Hub has the subscriptions of a host, by resource, so that a notice costs nothing for those of
// other resources. All exported fields must be set before its first use.
type Hub struct {
	Memory   *memory.Ledger  // is charged for unread notices
	Limit    int             // the default of Filter.Limit
	Stopped  <-chan struct{} // ends each Wait when it is closed
	OnChange func()          // called under no mutex when a subscription has begun or ended

	count atomic.Int64

	mu         sync.Mutex
	byResource map[uint64]map[*Subscription]struct{} // by Filter.Ino
}

// Subscribe begins a stream of the notices that the filter accepts. The caller must close it.
func (h *Hub) Subscribe(f Filter) *Subscription {
	if f.Limit <= 0 {
		f.Limit = h.Limit
	}
	s := &Subscription{hub: h, filter: f, charge: memory.Charge{UID: f.UID, Kind: memory.Notices}, ready: make(chan struct{})}
	h.add(s)
	h.OnChange()
	return s
}

// Publish offers a notice to the subscriptions. If any of them may want it, Publish first calls
// complete, which fills in the fields that are costly to find.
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

// remove removes a subscription, if it is there.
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

// find returns the subscriptions of the resource of a notice, of the directories above it, and of
// the whole tree.
func (h *Hub) find(n *Notice) (found []*Subscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	inos := append(make([]uint64, 0, 16), 0, n.Ino)
	if n.Kind == Overflow {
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

// Resources returns the resources of all subscriptions, in order. If they are too many it returns
// the root, which stands for all.
func (h *Hub) Resources() []uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byResource[0] != nil || h.byResource[state.Root] != nil || len(h.byResource) > state.MaxWatches {
		return []uint64{state.Root}
	}
	return slices.Sorted(maps.Keys(h.byResource))
}
