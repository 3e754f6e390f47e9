// This file has the entry points of `lockfs drain`. See drain.go.

package lockd

// BeginDrain makes the host refuse newcomers with ErrDraining, including those that are waiting, and
// asks the packages' holders to finish. It does not wait for them; see DrainReport. During a drain,
// it does nothing.
func (h *Host) BeginDrain() error {
	h.lockAndUpdateTime()
	defer h.unlock()
	if h.phase != phaseRunning {
		return ErrDraining
	}
	if h.drain.begin() {
		h.drain.refuseWaitingNewcomers()
		h.visitHeldLocks((*Lock).yieldsToDrain, h.askToYield)
	}
	return nil
}

// EndDrain undoes BeginDrain, and reports whether there was a drain.
func (h *Host) EndDrain() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.drain.end()
}

// DrainReport describes the progress of the drain. It reads /proc, but needs no quorum.
func (h *Host) DrainReport() DrainReport { return h.drain.report() }

// RefusesNewcomers reports whether the host is draining or shutting down. It never blocks.
func (h *Host) RefusesNewcomers() bool { return h.drain.isActive() || h.IsShuttingDown() }

// CheckNewcomer returns ErrDraining if the host would refuse the caller an ordinary lock.
func (h *Host) CheckNewcomer(c *Call) error {
	if h.IsShuttingDown() {
		return ErrDraining
	}
	if !h.drain.isActive() {
		return nil
	}
	h.mu.Lock()
	defer h.unlock()
	return h.drain.checkCaller(c, nil)
}

// hasHandedOverWait reports whether a reload has yet to replay a waiting request of the thread.
func (h *Host) hasHandedOverWait(thread uint32) bool {
	return h.reload != nil && len(h.reload.waitsByThread[thread]) > 0
}

// countHandedOverWaits returns how many waiting requests a reload has yet to replay.
func (h *Host) countHandedOverWaits() (count int) {
	if h.reload == nil {
		return 0
	}
	for _, waits := range h.reload.waitsByThread {
		count += len(waits)
	}
	return count
}
