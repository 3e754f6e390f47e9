package fs

// exportState lets each component add its state to a handover.
func (f *FS) exportState(h *Handover) {
	f.exportKernelState(h)
	f.exportAliases(h)
	f.generated.exportTo(h)
	f.dlmfs.exportTo(h)
	f.mappings.exportTo(h)
	f.rangeOwners.exportTo(h)
	f.staleCalls.exportTo(h)
	f.unlinked.exportTo(h)

	noticesByUser := make(map[uint32]int)
	h.FileUses = f.handles.each(func(id uint64, file openFile, uid uint32) {
		x := file.export(noticesByUser)
		x.ID, x.UID = id, uid
		h.Files = append(h.Files, x)
	})
	f.backgroundOpens.exportTo(h)
}

// importState lets each component take its state from a handover. The open files come after what
// they refer to, and before the links between them.
func (f *FS) importState(h *Handover) {
	f.hostMounts.previousView = f.host.View()
	f.importKernelState(h)
	f.importAliases(h)
	f.generated.importFrom(h)
	f.rangeOwners.importFrom(h)
	f.dlmfs.importFrom(h)

	f.importFiles(h)

	f.channels.importFrom(h)
	f.writer.importFrom(h)
	f.mappings.importFrom(h)
	f.unlinked.importFrom(h)
	f.staleCalls.importFrom(h)
	f.importPendingUpdates(h)
}

// importFiles fills the handle table. The handover does not say what programs have read from their
// feeds, so every request is reported again.
func (f *FS) importFiles(h *Handover) {
	slots := make(map[uint64]handleSlot, len(h.Files))
	for _, x := range h.Files {
		slots[x.ID] = handleSlot{uid: x.UID, file: f.importFile(x)}
	}
	f.handles.restore(h.FileUses, slots)

	for i := range h.Files {
		x := &h.Files[i]
		if file, ok := slots[x.ID].file.(feedReporter); ok {
			file.rejoinFeed(x)
		}
	}
}

// importFile rebuilds a file that was open in the previous daemon process.
func (f *FS) importFile(x FileHandover) openFile {
	switch {
	case x.Handle != nil:
		return f.handleParts.importHandle(x.Handle, x.UID)
	case x.Dir != nil && x.Dir.Ino == 0:
		return &fixedListing{x.Dir.Entries}
	case x.Dir != nil:
		return f.directories.importDir(x.Dir, x.UID)
	case x.Feed != nil:
		return f.channels.importFeed(x.Feed, x.UID)
	case x.Requests != nil:
		return f.channels.importRequestFile(x.Requests, x.UID)
	case x.Member != nil:
		return f.generated.importMember(x.Member)
	}
	return f.generated.importFile(x)
}

// resumeEvents starts the inotify emitter and the open files' own work after a reload.
func (f *FS) resumeEvents() {
	if f.emitter != nil {
		f.emitter.Start()
	}
	for _, file := range filesOfKind[resumedFile](&f.handles) {
		file.resume()
	}
}
