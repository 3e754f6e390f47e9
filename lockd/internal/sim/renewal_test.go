package sim

import "github.com/lockfs/lockfs/lockd/expiry"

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

// sendRenewals sends toward the leader the renewals of this host, and of the hosts that use it as
// their relay.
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

// handleReceipts processes the receipts that acknowledge batches of renewals. It forwards them to
// the hosts that use this one as their relay, and extends this host's lease. A receipt may arrive
// after the host that sent the batch has restarted.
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

// checkStamp checks that a lease is measured from a time before the commit of the entry that last
// renewed its session.
func (h *host) checkStamp(r expiry.Renewal) {
	x, _ := h.view.Session(r.Session)
	if commit := h.localTimeAt(h.s.raft.commitTimes[x.Renewed-1]); r.Stamp > commit {
		h.s.failf("%s: its lease counts from %d ns after entry %d, the last renewal of session %d", h.name, r.Stamp-commit, x.Renewed, x.ID)
	}
}
