package fs

import "syscall"

func (h *handle) export(map[uint32]int) FileHandover {
	x := h.exportState()
	x.Scratch = h.parts.scratchFiles.of(h).export()
	return FileHandover{Handle: x}
}

func (h *handle) exportState() *HandleHandover {
	h.parts.reader.exportSizedVersion(h)
	h.mu.Lock()
	defer h.mu.Unlock()
	x := &HandleHandover{
		Node: h.nodeID(), Ino: h.ino, Thread: h.lock.Opener, Opened: h.lock.Opened, Rights: uint8(h.permissions), Holder: h.holderPID,
		OwnMode: h.ownMode, Lock: h.lock.Export(), WritesReplace: h.flags&writesReplace != 0,
		HeirWasKilled: h.flags&heirWasKilled != 0, ChecksAtClose: h.flags&checksAtClose != 0,
	}
	if h.flags&openedSync != 0 {
		x.Flags = syscall.O_SYNC
	}
	if h.flags&openedAppend != 0 {
		x.Flags |= syscall.O_APPEND
	}

	if h.work != nil {
		h.parts.reader.exportHandle(h, x)
		h.parts.writer.exportHandle(h, x)
		h.parts.sizes.exportHandle(h, x)
		h.parts.rangeOwners.exportHandle(h, x)
	}
	h.parts.notices.exportHandle(h, x)
	return x
}

func (h *handle) rejoinFeed(x *FileHandover) { h.parts.notices.rejoinFeed(h, x.Handle) }

func (h *handle) resume() {
	p := h.parts
	p.notices.wakePollers(h)
	p.scratchFiles.of(h).resume()
	if p.notices.hasBlockingNotice(h) {
		p.hostMounts.emitBlockingEvent(h)
	}
}
