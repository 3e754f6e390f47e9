// This file subscribes to notices, gives a new subscription those that it has missed, and waits for
// their delivery.

package lockd

import (
	"iter"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Subscribe returns a stream of the notices that match f. The caller must close it.
func (h *Host) Subscribe(f notice.Filter) *notice.Subscription { return h.notifier.subscribe(f) }

// ImportSubscription resumes a subscription that the previous daemon exported during a reload.
func (h *Host) ImportSubscription(f notice.Filter, x notice.SubscriptionHandover) *notice.Subscription {
	return h.notifier.importSubscription(f, x)
}

// AwaitNotices waits up to a second until all notices queued so far have reached their listeners.
// It is needed because CheckLock can report a loss before the corresponding notice is delivered.
func (h *Host) AwaitNotices(c *Call) {
	delivered := make(chan struct{})
	h.lockAndUpdateTime()
	h.collectTableOutput()
	if h.notifier.isIdle() {
		h.unlock()
		return
	}
	h.notifier.callLater(func() { close(delivered) })
	h.unlock()
	c.ParkOnce()
	select {
	case <-delivered:
	case <-time.After(maxDeliveryWait):
	}
}

// AwaitWatches waits until a new subscription has taken effect in the cluster, for at most a
// second. From then on, other hosts send all events that match the subscription.
func (h *Host) AwaitWatches(c *Call) {
	others := false
	for s := range h.View().Sessions() {
		others = others || s.ID != h.Session()
	}
	if !others || h.CheckLease() != nil {
		return
	}
	barrier := &statepb.Command{Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}
	// Ignore errors: the subscription works regardless.
	_, _ = h.proposer.execute(c, barrier, &pendingCommand{}, waitLimits{timeout: maxWatchWait, cancel: c.Done()})
}

// blockingLock is a local lock, with a notice for each mode in which it blocks a request.
type blockingLock struct {
	descriptor process.Descriptor
	notices    []notice.Notice
}

// AddPendingNotices adds blocking notices to s, for the locks that the calling process holds or has
// inherited. ino is the resource that s watches, or 0 for the whole tree.
//
// These are the notices that a new subscription's reader has missed. Under contention, the next
// request is already waiting when a lock is granted, so its notice is published before the holder
// can open a stream.
func (h *Host) AddPendingNotices(c *Call, s *notice.Subscription, ino uint64) {
	if process.InOtherNamespace(c.PID) {
		return
	}
	var lineage []uint32
	if n := h.View().Node(ino); n == nil || n.Dir || h.IsCrowded(ino) {
		c.ParkOnce()
		lineage = append(h.processes().Ancestors(c.PID), h.processes().Tgid(c.PID))
		slices.Reverse(lineage) // the caller's own locks come first
	}
	locks := h.findBlockingLocks(ino, lineage)
	if len(locks) == 0 {
		return
	}

	c.ParkOnce()
	owner := h.OwnerOf(c.PID)
	names := make(map[uint32]string)
	for _, l := range locks {
		if !owner.Has(l.descriptor) {
			continue
		}
		for _, n := range l.notices {
			h.notifier.addProcessName(&n, names)
			n.SetDirs(dirsAbove(h.View(), n.Ino))
			s.Add(&n)
		}
	}
}

// findBlockingLocks returns the locks that block a request, among those on a resource and those
// that may belong to the given processes. It examines a limited number of each.
func (h *Host) findBlockingLocks(ino uint64, pids []uint32) (found []blockingLock) {
	h.lockAndUpdateTime()
	defer h.unlock()
	sources := []iter.Seq[*Lock]{h.heldLocksOn(ino)}
	if len(pids) > 0 {
		sources = append(sources, h.processLocks.reportedLocksOf(pids), h.reporter.newestLocks)
	}

	isSeen := make(map[*Lock]bool)
	for _, locks := range sources {
		looks := 0
		for l := range locks {
			looks++
			if looks > CrowdSize {
				break
			}
			if notices := h.blockingNoticesOf(l); len(notices) > 0 && !isSeen[l] {
				isSeen[l] = true
				found = append(found, blockingLock{descriptorOf(&l.entry), notices})
			}
		}
	}
	return found
}

func (h *Host) heldLocksOn(ino uint64) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		for t := range h.table.HeldLocks(ino) {
			if !yield(t.User.(*Lock)) {
				return
			}
		}
	}
}

// blockingNoticesOf returns one notice for each mode in which l blocks a request.
func (h *Host) blockingNoticesOf(l *Lock) (notices []notice.Notice) {
	h.mu.AssertHeld()
	if !l.isHeldByProgram() {
		return nil
	}
	v := h.View()
	var modes []queue.Mode
	for _, e := range h.table.BlockingEvents(&l.entry, v) {
		hasGivenUp := e.Waiter == nil && !isHostWaiting(v, e.Ino, e.Requester.Session)
		if !hasGivenUp && !slices.Contains(modes, e.Mode) {
			modes = append(modes, e.Mode)
			notices = append(notices, h.notifier.describeBlocking(l, &e))
		}
	}
	return notices
}

// isHostWaiting reports whether a host is queued for a resource, or has a request for it at its
// gate.
func isHostWaiting(v *state.View, ino, session uint64) bool {
	for w := range v.FirstWaits(ino) {
		if w.Session == session && table.IsStoppedPlace(w.Rank) {
			return true
		}
	}
	return v.HostWaitSince(ino, session) != 0
}
