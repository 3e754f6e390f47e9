package cluster

import "github.com/lockfs/lockfs/cluster/storage"

// noteRemoved records that this host has applied another host's removal, and arranges for the
// connections to that host to be closed. New connections from it are refused unless mayReturn is
// set.
func (h *localHost) noteRemoved(id string, mayReturn bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !mayReturn {
		h.removed[id] = true
	}
	h.hostsToDrop = append(h.hostsToDrop, id)
}

// noteListed records that a host was added to the host list, so that it no longer counts as
// removed.
func (h *localHost) noteListed(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.removed, id)
}

// isRemoved reports whether this host has applied the removal of the given host. It does not know
// about removals that precede the snapshot from which this host started.
func (h *localHost) isRemoved(id string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.removed[id]
}

// takeHostsToDrop returns the hosts that were removed since the last call.
func (h *localHost) takeHostsToDrop() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	ids := h.hostsToDrop
	h.hostsToDrop = nil
	return ids
}

// stopAsRemoved stops this host because it was removed from its cluster.
func (h *localHost) stopAsRemoved() {
	if err := h.data.UpdateIdentity(func(id *storage.Identity) { id.Left = true }); err != nil {
		h.log.Warn("cannot record that this host was removed from its cluster", "err", err)
	}
	h.hasLeft.Store(true)
	if !h.isLeaving.Load() {
		h.fail(errNoLongerMember(h.Identity()))
	}
}

// errNoLongerMember returns the error that a former member reports when it stops or refuses to
// start.
func errNoLongerMember(id storage.Identity) error {
	if id.ReplacedBy != "" {
		return &kindError{ErrReplaced, id.RemovedText()}
	}
	return &kindError{ErrRemoved, id.RemovedText()}
}
