// This file carries the fence table over a reload. Each daemon has a fence table and a guard of its own.

package holders

import "github.com/lockfs/lockfs/lockd/fencetable"

// EntryHandover describes the records of one descriptor. The zero value means that it has none.
type EntryHandover struct {
	File *fencetable.Copy[fencetable.File]
	Hold *fencetable.Copy[fencetable.Grant]
}

// TableHandover describes the records that belong to no descriptor.
type TableHandover struct {
	Writers      map[RangeOwner]fencetable.Copy[fencetable.Grant]
	Disconnected []fencetable.Copy[fencetable.File]
	Stale        []fencetable.Copy[fencetable.Grant]
}

// Export returns e's records, for ImportEntry in the new daemon.
func (e *Entry) Export() (x EntryHandover) {
	if file := e.File(); file != nil {
		x.File = new(file.Copy())
	}
	if e.grant != nil {
		x.Hold = new(e.grant.Copy())
	}
	return x
}

// ImportEntry restores a descriptor's records. ImportTable must have been called.
func (r *Registry) ImportEntry(e *Entry, x EntryHandover) {
	r.host.AssertHeld()
	if r.table == nil || x.File == nil {
		return
	}
	r.AddFile(e, *x.File)
	if x.Hold != nil {
		r.importGrant(e, *x.Hold)
	}
	for _, writer := range r.unlinkedWriters[x.File.Data.ID] {
		writer.file.Store(e.File())
	}
	delete(r.unlinkedWriters, x.File.Data.ID)
}

func (r *Registry) importGrant(e *Entry, grant fencetable.Copy[fencetable.Grant]) {
	grant.Flags &^= fencetable.Due | fencetable.Terminating // the previous guard finishes what it has begun
	e.grant = addRecord(r, grant)
	if e.grant != nil && !e.IsGuarded() {
		r.stale.add(r.host.View(), e.grant, e)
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
			x.Disconnected = append(x.Disconnected, file.Copy)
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
		r.importGrant(e, grant)
		r.writers[key] = e
		r.unlinkedWriters[grant.Data.File] = append(r.unlinkedWriters[grant.Data.File], e)
	}
	for _, file := range x.Disconnected {
		addRecord(r, file)
	}
	for _, grant := range x.Stale {
		if record := addRecord(r, grant); record != nil {
			r.stale.add(r.host.View(), record, nil)
		}
	}
	r.table.IsAlone.Store(r.host.View().HostCount() == 1)
}
