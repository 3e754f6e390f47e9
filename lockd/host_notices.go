// This file subscribes to notices, and waits for their delivery.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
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
