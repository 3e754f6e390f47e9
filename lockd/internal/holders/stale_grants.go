// This file postpones the default fence on a cluster's only host. Nobody else can grant a lock there,
// so the holder of a lost lock keeps running until this host is about to grant a conflicting one. A
// laptop that wakes up therefore terminates nobody.

package holders

import (
	"maps"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// A staleGrant is a lost lock whose holder may still be running.
type staleGrant struct {
	record  *GrantRecord
	owner   *Entry        // nil if no descriptor of this daemon refers to it
	places  []place       // where it is in the index
	evicted chan struct{} // closed when the holder is dead; nil until it is being terminated
}

// A place is a name or an inode in the tree, or the byte ranges of one. A stale grant is indexed under
// both, because a rename keeps the inode, and an ephemeral file keeps the name.
type place struct {
	name, ino uint64 // one of them is 0
	isRanges  bool
}

func placesOf(name, ino uint64, isRanges bool) []place {
	return []place{{name: name, isRanges: isRanges}, {ino: ino, isRanges: isRanges}}
}

// staleGrants indexes the stale grants, so that a request for a file is checked in time proportional
// to its depth.
type staleGrants struct {
	byRecord map[*GrantRecord]*staleGrant
	byPlace  map[place]map[*staleGrant]bool
}

// nameOf hashes a node's directory and name with FNV-1a.
func nameOf(n *state.Node) uint64 {
	const offset, prime = 14695981039346656037, 1099511628211
	hash := (offset ^ n.Parent) * prime
	for i := range len(n.Name) {
		hash = (hash ^ uint64(n.Name[i])) * prime
	}
	return hash
}

func (s *staleGrants) add(record *GrantRecord, owner *Entry) {
	x := &staleGrant{record: record, owner: owner}
	x.places = placesOf(record.Data.Name, record.Data.Ino, record.Flags().Has(fencetable.Ranges))
	s.byRecord[record] = x
	for _, p := range x.places {
		if s.byPlace[p] == nil {
			s.byPlace[p] = map[*staleGrant]bool{}
		}
		s.byPlace[p][x] = true
	}
}

func (s *staleGrants) remove(x *staleGrant) {
	if x.owner != nil {
		s.detach(x.owner)
	}
	delete(s.byRecord, x.record)
	for _, p := range x.places {
		delete(s.byPlace[p], x)
		if len(s.byPlace[p]) == 0 {
			delete(s.byPlace, p)
		}
	}
}

// detach makes e's stale grant independent of e.
func (s *staleGrants) detach(e *Entry) {
	s.byRecord[e.grant].owner = nil
	e.grant = nil
}

// findAt returns the stale grants on a node, or on its byte ranges. It may return one twice.
func (s *staleGrants) findAt(n *state.Node, isRanges bool) (found []*staleGrant) {
	for _, p := range placesOf(nameOf(n), n.Ino, isRanges) {
		found = slices.AppendSeq(found, maps.Keys(s.byPlace[p]))
	}
	return found
}

// isBelow reports whether a grant's resource is below a directory, or was when its lock was lost.
func isBelow(v *state.View, grant *fencetable.Grant, dir uint64) bool {
	parents := []uint64{grant.Parent}
	if n := v.Node(grant.Ino); n != nil {
		parents = append(parents, n.Parent)
	}
	for _, parent := range parents {
		for n := v.Node(parent); n != nil; n = v.Node(n.Parent) {
			if n.Ino == dir {
				return true
			}
		}
	}
	return false
}

// findConflicts returns the stale grants that a lock on ino would conflict with.
func (s *staleGrants) findConflicts(v *state.View, ino uint64, mode queue.Mode) (found []*staleGrant) {
	if len(s.byRecord) == 0 {
		return nil
	}
	n := v.Node(ino)
	if n == nil {
		return nil
	}
	collect := func(n *state.Node, wanted queue.Mode) {
		for _, x := range s.findAt(n, false) {
			if !queue.Compatible(x.record.Data.Mode, wanted) {
				found = append(found, x)
			}
		}
	}
	collect(n, mode)
	for dir := v.Node(n.Parent); dir != nil; dir = v.Node(dir.Parent) {
		collect(dir, mode.Intent())
	}
	if !n.Dir {
		return found
	}

	// What is below a directory changes with every rename, so it has no index.
	for record, x := range s.byRecord {
		isConflict := !record.Flags().Has(fencetable.Ranges) && !queue.Compatible(record.Data.Mode.Intent(), mode)
		if isConflict && isBelow(v, &record.Data, ino) {
			found = append(found, x)
		}
	}
	return found
}

// forgetStale handles the unlock or close of a lost lock. Its holder need not be terminated anymore.
func (r *Registry) forgetStale(e *Entry) {
	x := r.stale.byRecord[e.grant]
	r.stale.detach(e)
	if x.evicted == nil {
		r.stale.remove(x)
		fencetable.Remove(r.table, x.record)
	}
}

// ApplyOptOut forgets the lost locks on a node and below it, if the node has opted out.
func (r *Registry) ApplyOptOut(ino uint64) {
	r.host.AssertHeld()
	v := r.host.View()
	n := v.Node(ino)
	if n == nil {
		return
	}
	if value, _ := n.Xattr(state.XattrFence); string(value) != state.FenceOptOut {
		return
	}
	for record, x := range r.stale.byRecord {
		isCovered := record.Data.Name == nameOf(n) || record.Data.Ino == ino || isBelow(v, &record.Data, ino)
		if isCovered && x.evicted == nil {
			r.stale.remove(x)
			fencetable.Remove(r.table, record)
		}
	}
}

// HasStaleConflict reports whether a lock must not be granted before EvictConflicts has finished.
func (r *Registry) HasStaleConflict(ino uint64, mode queue.Mode) bool {
	r.host.AssertHeld()
	return len(r.stale.findConflicts(r.host.View(), ino, mode)) > 0
}

// EvictConflicts terminates the holders of the lost locks that a lock on ino would conflict with,
// except for the next holder's own process. It then calls onEvicted, under the mutex.
func (r *Registry) EvictConflicts(ino uint64, mode queue.Mode, next uint32, onEvicted func()) {
	r.host.AssertHeld()
	all := r.evict(r.stale.findConflicts(r.host.View(), ino, mode), next, 0)
	r.goTask(func() {
		r.awaitEvictions(all)
		r.lockAndUpdateTime()
		defer r.host.Unlock()
		onEvicted()
	})
}

// evict starts terminating the given holders, and returns a channel for each that is closed when it
// is dead or one session TTL has passed.
func (r *Registry) evict(grants []*staleGrant, next uint32, flags fencetable.Flags) (all []chan struct{}) {
	for _, x := range grants {
		if x.evicted == nil {
			x.evicted = make(chan struct{})
			x.record.Data.Successor = next
			x.record.Set(fencetable.Due | flags)
			r.goTask(func() { r.finishEviction(x) })
		}
		all = append(all, x.evicted)
	}
	return all
}

func (r *Registry) finishEviction(x *staleGrant) {
	select {
	case <-r.defaultGuard.AwaitIdle(x.record):
	case <-r.cfg.Stopped:
	case <-time.After(r.host.SessionTTL()):
		r.cfg.Logger.Error(notExitedMessage, "pid", x.record.Data.PID, "why", x.record.Data.Cause.String())
	}
	r.host.Lock()
	defer r.host.Unlock()
	r.stale.remove(x)
	fencetable.Remove(r.table, x.record)
	close(x.evicted)
}

func (r *Registry) awaitEvictions(all []chan struct{}) {
	for _, evicted := range all {
		select {
		case <-evicted:
		case <-r.cfg.Stopped:
		}
	}
}

// evictAll kills the holders of all lost locks.
func (r *Registry) evictAll() {
	for _, x := range r.stale.byRecord {
		r.evict([]*staleGrant{x}, 0, fencetable.Urgent)
	}
}
