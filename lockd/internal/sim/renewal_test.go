package sim

import (
	"time"

	"github.com/lockfs/lockfs/lockd/expiry"
)

// renew renews the host's session.
func (h *host) renew() {
	if h.session == 0 {
		return
	}
	// Count renewals no more often than lockd sends them, because relay.Watch relies on that rate.
	if now := h.localTime(); now-h.lastCountedRenewal >= h.ttl/10 {
		h.lastCountedRenewal = now
		h.progress.Renewals++
	}
	h.tracker.RenewOwn(h.monotonicTime(), expiry.Renewal{Session: h.session, Stamp: h.localTime()}, h.view)
	h.proposeDue()
	h.sendRenewals()
}

// sendRenewals sends the pending renewals toward the leader. They include this host's own renewal
// and those of the hosts that use it as their relay.
func (h *host) sendRenewals() {
	if list := h.tracker.TakeRenewals(); len(list) > 0 {
		h.send(func(to *host) {
			for session, stamp := range list {
				to.tracker.Renew(to.monotonicTime(), session, stamp)
			}
			to.proposeDue()
		})
	}
	batch, exists := h.tracker.TakeBatch()
	if to, isRelayed := h.upstream(), h.isRelayed(); exists && to != h {
		h.sendTo(to, func(to *host) {
			to.tracker.AddBatch(to.monotonicTime(), expiry.Sender(h.id), batch)
			to.proposeDue()
			if isRelayed {
				to.schedule(10*ms, to.sendRenewals)
			}
		})
	}
}

// handleReceipts processes the acknowledgments of renewals. It extends this host's lease, and
// forwards the acknowledgments for renewals that this host relayed. Forwarding does not check
// whether the recipient has restarted, so a new daemon may get acknowledgments meant for its
// predecessor and must ignore them.
func (h *host) handleReceipts() {
	for _, d := range h.tracker.TakeDeliveries() {
		h.sendTo(h.s.hosts[d.Sender], func(to *host) {
			to.progress.LeaderIndex = max(to.progress.LeaderIndex, d.Receipt.Index)
			to.tracker.AddReceipt(d.Receipt)
			to.handleReceipts()
		})
	}
	for _, r := range h.tracker.TakeLeases(h.view) {
		if h.tickIfDue(); r.Session != h.session {
			continue
		}
		h.checkStamp(r)
		h.progress.Leases++
		if h.isRelayed() {
			h.s.RelayedLeases++
		}
		h.extendLease(r.Stamp)
		h.flush()
	}
}

// checkStamp checks that a lease is measured from a time (r.Stamp) no later than the commit of the
// session's last renewal. Otherwise the lease could outlast the session.
func (h *host) checkStamp(r expiry.Renewal) {
	x, _ := h.view.Session(r.Session)
	if commit := h.localTimeAt(h.s.raft.commitTimes[x.Renewed-1]); r.Stamp > commit {
		h.s.failf("%s: its lease counts from %d ns after entry %d, the last renewal of session %d", h.name, r.Stamp-commit, x.Renewed, x.ID)
	}
}

// checkLeaseEnd checks that the lease would expire before its session in the worst case: no further
// renewal succeeds, and a leader with the fastest possible clock has been counting since the commit
// of the last one. checkSessionEnd alone would miss a margin that is too small, because few sessions
// expire while their host is up, and fewer still under a leader whose clock is faster.
func (h *host) checkLeaseEnd() {
	x, lives := h.view.Session(h.session)
	if !lives {
		return // checkSessionEnd has checked it
	}
	earliestExpiry := h.s.raft.commitTimes[x.Renewed-1] + int64(float64(x.TTL)/(1+maxDrift))
	if excess := h.lease.End() - h.localTimeAt(earliestExpiry); excess > 0 {
		h.s.failf("%s: its lease could outlast session %d by %v", h.name, x.ID, time.Duration(excess))
	}
}
