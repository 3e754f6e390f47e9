// This file lists the holders that a drain is waiting for.

package lockd

import (
	"cmp"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// DrainReport describes the progress of a drain. The host is drained if IsDraining is set and
// Holders is empty.
type DrainReport struct {
	IsDraining bool
	// Holders are those whom a stop would terminate or tell, including the requests that the drain has
	// accepted and that are still waiting.
	Holders DrainList
	// Survivors hold keyed locks, as `lockfs run --max-outage` does, and so outlast a restart.
	Survivors DrainList
	// Writers have a PW or EX lock that the drain does not wait for, such as an open log. A stop
	// discards what they have not committed.
	Writers DrainList
	// Members are registered on this host. A drain does not affect them.
	Members DrainList
}

// A DrainList has the first entries of a list that may be very long.
type DrainList struct {
	Entries []DrainEntry // oldest first
	Count   int          // of the whole list
}

// maxDrainEntries is the longest that DrainList.Entries gets.
const maxDrainEntries = 20

// A DrainEntry is a lock, a request or a member.
type DrainEntry struct {
	Path      string
	Mode      queue.Mode // None for a member
	IsRange   bool
	IsWaiting bool
	PID       uint32 // 0 if the daemon cannot see the process
	Name      string // of the process; see state.SplitProcessName
	Since     time.Time

	ino    uint64
	opener uint32 // stands for the process if that has exited, as flock(1) does
	victim uint32 // stands for it if the opener has exited too
}

func (list *DrainList) add(e DrainEntry) {
	list.Count++
	if len(list.Entries) < maxDrainEntries {
		list.Entries = append(list.Entries, e)
	}
}

// report must be called without the mutex.
func (d *drain) report() (r DrainReport) {
	d.mu.Lock()
	r.IsDraining = d.isActive()
	uncertain := d.addLocks(&r)
	d.addRanges(&r)
	r.Holders.Count += d.host.countHandedOverWaits()
	session, admissions := d.session.id(), d.admissions
	d.mu.Unlock()

	for ino, entries := range uncertain {
		if d.addIfTerminated(&r.Holders, ino, entries) {
			continue
		}
		for _, e := range entries {
			if e.Mode.Writes() {
				r.Writers.add(e)
			}
		}
	}
	d.mu.Lock()
	if r.Holders.Count == 0 && d.admissions != admissions { // it came during the search
		r.Holders.Count = 1
	}
	d.isComplete = r.IsDraining && r.Holders.Count == 0
	d.mu.Unlock()

	for n := range d.View().MemberFiles() {
		if m := n.Member; session != 0 && m.Session == session {
			r.Members.add(DrainEntry{ino: n.Ino, PID: m.PID, Since: time.Unix(0, m.Since)})
		}
	}
	d.describe(r.Holders.Entries)
	d.describe(r.Survivors.Entries)
	d.describe(r.Writers.Entries)
	d.describe(r.Members.Entries)
	return r
}

// addLocks returns, by resource, the locks that it leaves to addIfTerminated.
func (d *drain) addLocks(r *DrainReport) (uncertain map[uint64][]DrainEntry) {
	uncertain = make(map[uint64][]DrainEntry)
	bootTime := d.bootWallTime()
	for t := range d.table.AllLocks() {
		l := t.User.(*Lock)
		e := DrainEntry{ino: t.Ino, Mode: t.Mode, PID: l.tgid, opener: l.Opener, Since: bootTime.Add(time.Duration(t.Since))}
		switch w := l.wait; {
		case d.isKeyed(l):
			r.Survivors.add(e)
		case d.isAwaited(l) && w == nil && isOnlyUnderDefaultFence(l):
			uncertain[t.Ino] = append(uncertain[t.Ino], e)
		case d.isAwaited(l):
			r.Holders.add(e)
		case w != nil && w.mode > queue.NL && w.purpose == ForWork:
			e.Mode = w.mode
			e.IsWaiting = true
			r.Holders.add(e)
		case l.Mode().Writes() && l.isHeldByProgram():
			r.Writers.add(e)
		}
	}
	return uncertain
}

func isOnlyUnderDefaultFence(l *Lock) bool {
	return !l.isTerminatedOnLoss() && !l.isOfPackage() && l.records.NeedsSearch()
}

// addIfTerminated adds a resource's locks if the default fence would terminate a process for them.
// Only its search can tell a lock from a server's redirected output, or recognize an interactive
// shell. It must be called without the mutex.
func (d *drain) addIfTerminated(list *DrainList, ino uint64, entries []DrainEntry) (isAdded bool) {
	var victim uint32
	if list.Count < maxDrainEntries { // beyond that, a search would only make the count more exact
		victims := d.holders.FindVictims(ino).Processes
		i := slices.IndexFunc(victims, func(v Victim) bool { return !v.IsLost })
		if i < 0 {
			return false
		}
		victim = victims[i].PID
	}
	for _, e := range entries {
		e.victim = victim
		list.add(e)
	}
	return true
}

func (d *drain) addRanges(r *DrainReport) {
	for owner := range d.holders.AffectedRangeOwners() {
		r.Holders.add(DrainEntry{ino: owner.Ino, Mode: owner.Mode, IsRange: true, PID: owner.PID})
	}
	for _, w := range d.ranges.pendingRequests() {
		if w.want.Write {
			r.Holders.add(DrainEntry{ino: w.ino, Mode: queue.EX, IsRange: true, IsWaiting: true, PID: w.want.PID})
		}
	}
}

// describe fills in what needs no mutex, and sorts the entries.
func (d *drain) describe(entries []DrainEntry) {
	for i := range entries {
		e := &entries[i]
		e.Path = d.View().Path(e.ino)
		e.PID = cmp.Or(d.processes().Tgid(e.PID), d.processes().Tgid(e.opener), e.victim, e.PID)
		e.Name = d.processes().Comm(e.PID)
	}
	slices.SortFunc(entries, func(a, b DrainEntry) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Path, b.Path))
	})
}

// isAwaited reports whether l is held, and a stop of the daemon may terminate or tell its holder.
func (d *drain) isAwaited(l *Lock) bool {
	isInternal := l.rare != nil && l.rare.isInternal
	switch {
	case l.entry.Mode <= queue.NL || l.lost.Load() || isInternal || l.hasOutlivedDescriptor():
		return false
	case l.isTerminatedOnLoss() || l.isOfPackage():
		return true
	case !d.holders.HasDefaultFence():
		return false
	case !l.IsInFenceTable(): // it belongs to a channel, or its open has not returned yet
		return true
	}
	return l.records.IsAffectedByLoss()
}

// isKeyed reports whether the cluster keeps l for its holder while the daemon is down.
func (d *drain) isKeyed(l *Lock) bool {
	if !l.entry.IsPersistent() || l.lost.Load() {
		return false
	}
	p := d.View().PersistentLock(state.PersistentKey{Ino: l.entry.Ino, Session: d.session.id(), ID: uint64(l.entry.PersistentID())})
	return p != nil && p.Key() != 0
}
