package fs

import "github.com/lockfs/lockfs/fs/internal/permission"

// Every close(2), including that of a duplicated or inherited descriptor, sends FLUSH and waits for
// the reply. The last close then sends RELEASE without waiting. A shell's `echo v > file` therefore
// produces OPEN, FLUSH (the shell closes a duplicate before writing anything), WRITE, FLUSH, which
// commits the value, and RELEASE, which releases the lock.

// release stops the background open of a placeholder first.
func (h *handle) release(id uint64) {
	if h.isPlaceholder() {
		h.parts.backgroundOpens.withdraw(id)
	}
	h.parts.unreadFiles.remove(h)
	h.close()
	h.parts.fence.forget(h) // last, because close drops byte ranges that refer to the record
}

// closeAtUnmount closes a handle that its program did not close. Uncommitted writes may be
// incomplete, so they are discarded and the file keeps its old value. The descriptor stays in the
// fence table, because its holder may still be running.
func (h *handle) closeAtUnmount() {
	p := h.parts
	p.host.RevokeUnclosed(&h.lock, h.ino, p.rangeOwners.ownersWith(h))
	p.writer.abandonWrites(h)
	p.unreadFiles.remove(h)
	h.close()
}

// close commits any remaining buffered writes and releases the handle's lock. It also marks the
// value invalid if the holder asked for that with ioc.IvClose, or if the last heir was killed. A
// commit or invalidation continues in a goroutine after close returns, and later requests for the
// file wait for that goroutine.
func (h *handle) close() {
	if h.isPlaceholder() {
		h.releaseMemory()
		h.parts.openNodes.Remove(h.ino, h.lock.OpenerUID)
		return
	}

	last := h.parts.writer.beginLastClose(h)
	isTouched := h.hasFlag(openedEmpty) && h.parts.emptyFiles.takeTruncation(h.ino)
	h.parts.ephemeral.releasePinnedFile(h)
	h.parts.rangeOwners.dropAll(h)
	if h.permissions.Includes(permission.LocksBarred) {
		h.parts.openNodes.CountBarred(h.ino, -1)
	}

	if !last.needsCluster(h) {
		last.endLoan()
		h.finishClose()
		if h.hasFlag(openedEmpty) {
			h.parts.emptyFiles.noteEmptyClose(h, isTouched)
		}
		return
	}
	h.closeInBackground(last)
}

// closeInBackground releases the lock last, so that the next holder sees the commit or the
// invalidation.
func (h *handle) closeInBackground(last lastClose) {
	done := h.parts.ephemeral.startSlowClose(h)
	h.parts.background.Go(func() {
		defer done()
		defer last.endLoan()
		h.parts.writer.finishLastClose(h, last)
		h.finishClose()
	})
}

// finishClose releases the lock, and whatever else the handle still has.
func (h *handle) finishClose() {
	h.releaseLock()
	h.releaseMemory()
	isLastOnMount := h.parts.openNodes.Remove(h.ino, h.lock.OpenerUID)
	if isLastOnMount {
		h.parts.mappings.forgetPages(h.ino)
	}
	h.parts.unlinked.noteClose(h.ino, isLastOnMount)
}

// releaseMemory frees the buffers and queued notices of a closed handle.
func (h *handle) releaseMemory() {
	h.countAliasOpen(-1)
	h.mu.Lock()
	if h.work != nil {
		h.parts.writer.freeBuffers(h)
		h.endVersion()
	}
	h.mu.Unlock()
	h.parts.notices.discard(h)
}
