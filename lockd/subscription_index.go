// How a notice finds the subscriptions that may want it.

package lockd

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/lockd/state"
)

// subscriptionIndex has the subscriptions of a host, so that a notice costs nothing for those of
// other resources. The zero value is empty.
type subscriptionIndex struct {
	count atomic.Int64

	mu         sync.Mutex
	byResource map[uint64]map[*Subscription]struct{} // by Filter.Ino
}

// Len returns the number of subscriptions.
func (x *subscriptionIndex) Len() int { return int(x.count.Load()) }

func (x *subscriptionIndex) add(s *Subscription) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.byResource == nil {
		x.byResource = make(map[uint64]map[*Subscription]struct{})
	}
	ino := s.filter.Ino
	if x.byResource[ino] == nil {
		x.byResource[ino] = make(map[*Subscription]struct{})
	}
	x.byResource[ino][s] = struct{}{}
	x.count.Add(1)
}

// remove removes a subscription, if it is there.
func (x *subscriptionIndex) remove(s *Subscription) {
	x.mu.Lock()
	defer x.mu.Unlock()
	same := x.byResource[s.filter.Ino]
	if _, ok := same[s]; !ok {
		return
	}
	if delete(same, s); len(same) == 0 {
		delete(x.byResource, s.filter.Ino)
	}
	x.count.Add(-1)
}

// find returns the subscriptions of the resource of a notice, of the directories above it, and of
// the whole tree.
func (x *subscriptionIndex) find(n *Notice) (found []*Subscription) {
	x.mu.Lock()
	defer x.mu.Unlock()
	inos := append(make([]uint64, 0, 16), 0, n.Ino)
	if n.Kind == NoticeOverflow {
		inos = slices.AppendSeq(inos, maps.Keys(x.byResource))
	}
	for _, dirs := range [...][]*state.Node{n.above, n.to} {
		for _, dir := range dirs {
			inos = append(inos, dir.Ino)
		}
	}
	slices.Sort(inos)
	for _, ino := range slices.Compact(inos) {
		found = slices.AppendSeq(found, maps.Keys(x.byResource[ino]))
	}
	return found
}

// resources returns the resources of all subscriptions, in order. If they are too many it returns
// the root, which stands for all.
func (x *subscriptionIndex) resources() []uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.byResource[0] != nil || x.byResource[state.Root] != nil || len(x.byResource) > state.MaxWatches {
		return []uint64{state.Root}
	}
	return slices.Sorted(maps.Keys(x.byResource))
}
