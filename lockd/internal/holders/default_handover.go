// This file carries the roster over a reload. Each daemon has a roster and a guard of its own.

package holders

import "github.com/lockfs/lockfs/lockd/roster"

// EntryHandover describes the records of one descriptor. The zero value means that it has none.
type EntryHandover struct {
	File *roster.Copy[roster.File]
	Hold *roster.Copy[roster.Hold]
}

// RosterHandover describes the records that belong to no descriptor.
type RosterHandover struct {
	Writers      map[RangeOwner]roster.Copy[roster.Hold]
	Disconnected []roster.Copy[roster.File]
	Stale        []roster.Copy[roster.Hold]
}

// Export returns e's records, for ImportEntry in the new daemon.
func (e *Entry) Export() (x EntryHandover) {
	if file := e.File(); file != nil {
		x.File = new(file.Copy())
	}
	if e.hold != nil {
		x.Hold = new(e.hold.Copy())
	}
	return x
}

// ImportEntry restores a descriptor's records. ImportRoster must have been called.
func (r *Registry) ImportEntry(e *Entry, x EntryHandover) {
	r.host.AssertHeld()
	if r.roster == nil || x.File == nil {
		return
	}
	r.AddFile(e, *x.File)
	if x.Hold != nil {
		r.importHold(e, *x.Hold)
	}
	for _, writer := range r.unlinkedWriters[x.File.Data.ID] {
		writer.file.Store(e.File())
	}
	delete(r.unlinkedWriters, x.File.Data.ID)
}

func (r *Registry) importHold(e *Entry, hold roster.Copy[roster.Hold]) {
	hold.Flags &^= roster.Due | roster.Terminating // the previous guard finishes what it has begun
	e.hold = addRecord(r, hold)
	if e.hold != nil && !e.IsGuarded() {
		r.stale.add(r.host.View(), e.hold, e)
	}
}

// ExportRoster returns the argument for ImportRoster in the new daemon.
func (r *Registry) ExportRoster() (x RosterHandover) {
	r.host.AssertHeld()
	x.Writers = map[RangeOwner]roster.Copy[roster.Hold]{}
	for key, e := range r.writers {
		if e.hold != nil {
			x.Writers[key] = e.hold.Copy()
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
	for file := range roster.All[roster.File](r.roster) {
		if file.Flags.Has(roster.Disconnected) {
			x.Disconnected = append(x.Disconnected, file.Copy)
		}
	}
	return x
}

// ImportRoster restores the records that belong to no descriptor.
func (r *Registry) ImportRoster(x RosterHandover) {
	r.host.AssertHeld()
	if r.roster == nil {
		return
	}
	for key, hold := range x.Writers {
		e := new(Entry)
		r.importHold(e, hold)
		r.writers[key] = e
		r.unlinkedWriters[hold.Data.File] = append(r.unlinkedWriters[hold.Data.File], e)
	}
	for _, file := range x.Disconnected {
		addRecord(r, file)
	}
	for _, hold := range x.Stale {
		if record := addRecord(r, hold); record != nil {
			r.stale.add(r.host.View(), record, nil)
		}
	}
	r.roster.IsAlone.Store(r.host.View().HostCount() == 1)
}
