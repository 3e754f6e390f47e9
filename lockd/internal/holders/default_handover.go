// This file carries the fence table over a reload. Each daemon has a fence table and a guard of its
// own.

package holders

import "github.com/lockfs/lockfs/lockd/fencetable"

// EntryHandover describes the records of one descriptor. The zero value means that it has none.
type EntryHandover struct {
	File *FileHandover
	Hold *fencetable.Copy[fencetable.Grant]
}

// FileHandover describes a descriptor's record.
type FileHandover struct {
	Flags fencetable.Flags
	Data  fencetable.Layout2File

	// Version 0.13 drops these fields. If their flags were in Flags, it would pass them on to the next
	// daemon, although it does not clear them when a program calls flock(2).
	NewFlags  fencetable.Flags
	Listeners fencetable.Listeners
}

func exportFile(file fencetable.Copy[fencetable.File]) FileHandover {
	const newFlags = fencetable.Plain | fencetable.Unasked
	return FileHandover{Flags: file.Flags &^ newFlags, Data: file.Data.Layout2(), NewFlags: file.Flags & newFlags, Listeners: file.Data.Listeners}
}

func (x *FileHandover) file() fencetable.Copy[fencetable.File] {
	file := fencetable.Copy[fencetable.File]{Flags: x.Flags | x.NewFlags, Data: x.Data.File()}
	if !x.Listeners.IsEmpty() {
		file.Data.Listeners = x.Listeners
	}
	return file
}

// TableHandover describes the records that belong to no descriptor.
type TableHandover struct {
	Writers      map[RangeOwner]fencetable.Copy[fencetable.Grant]
	Disconnected []FileHandover
	Stale        []fencetable.Copy[fencetable.Grant]
}

// Export returns e's records, for ImportEntry in the new daemon.
func (e *Entry) Export() (x EntryHandover) {
	if file := e.File(); file != nil {
		x.File = new(exportFile(file.Copy()))
	}
	if e.grant != nil {
		x.Hold = new(e.grant.Copy())
	}
	return x
}

// ImportEntry restores a descriptor's records. ImportTable must have been called.
func (r *Registry) ImportEntry(e *Entry, ino uint64, x EntryHandover) {
	r.host.AssertHeld()
	if r.table == nil || x.File == nil {
		return
	}
	r.AddFile(e, x.File.file())
	if x.Hold != nil {
		r.importGrant(e, ino, *x.Hold)
	}
	for _, writer := range r.unlinkedWriters[x.File.Data.ID] {
		writer.file.Store(e.File())
	}
	delete(r.unlinkedWriters, x.File.Data.ID)
}

func (r *Registry) importGrant(e *Entry, ino uint64, grant fencetable.Copy[fencetable.Grant]) {
	grant.Data.Ino = ino                                    // version 0.13 does not record it
	grant.Flags &^= fencetable.Due | fencetable.Terminating // the previous guard finishes what it has begun
	e.grant = addRecord(r, grant)
	if e.grant != nil && !e.IsGuarded() {
		r.stale.add(e.grant, e)
	}
}

// ExportTable returns the argument for ImportTable in the new daemon.
func (r *Registry) ExportTable() (x TableHandover) {
	r.host.AssertHeld()
	x.Writers = map[RangeOwner]fencetable.Copy[fencetable.Grant]{}
	for key, e := range r.writers {
		if e.grant != nil {
			x.Writers[key] = e.grant.Copy()
		}
	}
	for record, stale := range r.stale.byRecord {
		if stale.owner == nil {
			x.Stale = append(x.Stale, record.Copy())
		}
	}
	if len(x.Stale) == 0 {
		return x
	}
	for file := range fencetable.All[fencetable.File](r.table) {
		if file.Flags.Has(fencetable.Disconnected) {
			x.Disconnected = append(x.Disconnected, exportFile(file.Copy))
		}
	}
	return x
}

// ImportTable restores the records that belong to no descriptor.
func (r *Registry) ImportTable(x TableHandover) {
	r.host.AssertHeld()
	if r.table == nil {
		return
	}
	for key, grant := range x.Writers {
		e := new(Entry)
		r.importGrant(e, key.Ino, grant)
		r.writers[key] = e
		r.unlinkedWriters[grant.Data.File] = append(r.unlinkedWriters[grant.Data.File], e)
	}
	for _, file := range x.Disconnected {
		addRecord(r, file.file())
	}
	for _, grant := range x.Stale {
		if record := addRecord(r, grant); record != nil {
			r.stale.add(record, nil)
		}
	}
	r.table.IsAlone.Store(r.host.View().HostCount() == 1)
}
