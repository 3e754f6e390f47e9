// This file lets package fs act on the grants that lateGrants has marked.

package lockd

// LateGrantOf reports whether l's open(2) has waited for another holder, and what has become of that.
func (h *Host) LateGrantOf(l *Lock) LateGrant {
	h.mu.Lock()
	defer h.mu.Unlock()
	return l.lateGrant()
}

// RefuseLateGrant reports whether a try-lock on l's descriptor must fail, which is so for the first
// one after a late grant. The caller must then convert l to NL.
func (h *Host) RefuseLateGrant(l *Lock) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lateGrants.refuse(l)
}

// AcceptLateGrant makes l an ordinary lock, because its program has been told that it holds it.
func (h *Host) AcceptLateGrant(l *Lock) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if l.rare != nil {
		l.rare.lateGrant = LateGrant{}
	}
}
