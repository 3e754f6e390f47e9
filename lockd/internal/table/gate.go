package table

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// A gate serves the requests of all hosts in the order of their reports. The queues order only one
// host's requests, and the state only makes hosts take turns, so one rule stands in front of them:
//
//	A request stays outside of the queues while an earlier request conflicts with it anywhere on its
//	path, unless somebody waits for a lock that its owner holds.
//
// Such a request is stopped, and the earlier one is its obstacle. An obstacle is on another host, or
// is stopped itself, because the queues take care of the rest. A lone host thus stops nothing.
//
// Some request always makes progress. A chain of obstacles leads to ever earlier requests, so it
// ends at one that is in a queue. That one does not depend on any stopped request: those have no
// intents and no place in a queue, and their owners hold nothing that anybody waits for. The gate
// therefore adds no wait cycle, hides none from the deadlock search, and needs no timer. It only
// delays requests, so it cannot break exclusion.
//
// gate_lines.go stores the stopped requests, gate_owners.go has the exception for owners, and
// gate_passage.go moves requests between the gate and the queues.
type gate struct {
	reports Reports // nil: nothing is ever stopped
	session uint64
	stoppedRequests
}

// Reports connects the table's requests with their reports in the replicated state.
type Reports interface {
	// View returns the state as of the last applied entry.
	View() *state.View
	// WaitID returns the report ID of l's waiting request, or 0 if it has none.
	WaitID(l *Lock) uint64
	// FindWait returns the lock whose waiting request has the given report ID, or nil.
	FindWait(id uint64) *Lock
	// DelayedLocks yields the held locks whose release a reported wait of this host may delay: those
	// that its process has taken or inherited, and those of ancestors that may be waiting for it.
	DelayedLocks(wait *state.Report) iter.Seq[*Lock]
}

// An obstacle is an earlier request that stops a later one. The zero value means that there is none.
type obstacle struct {
	local  *stoppedRequest
	remote *state.Report // the earliest of them; nil if local is set
	// isOnlyHost is set if all obstacles are requests of one other host, for the same resource.
	isOnlyHost bool
}

func (o obstacle) exists() bool { return o.local != nil || o.remote != nil }

func (o obstacle) isLocalWait() bool { return o.local != nil && !o.local.lock.isTryLock() }

// isOpen reports whether no request can have an obstacle.
func (g *gate) isOpen() bool {
	return g.reports == nil || (g.isEmpty() && g.reports.View().WaitCount() == 0)
}

// reportOf returns the report of l's request, or nil.
func (g *gate) reportOf(l *Lock) *state.Report {
	if g.reports == nil || l.waiting == nil {
		return nil
	}
	return g.reports.View().Report(state.ReportKey{Ino: l.Ino, Session: g.session, ID: g.reports.WaitID(l)})
}

// arrivalOf returns the position of l's request. If l has none yet, it comes after all others.
func (g *gate) arrivalOf(l *Lock) arrival {
	a := lastArrival
	if l.waiting != nil {
		a.rank = l.waiting.rank
	}
	if report := g.reportOf(l); report != nil {
		a.firstIndex = report.FirstIndex
	}
	return a
}

// A claim is what a request asks for.
type claim struct {
	ino  uint64
	mode queue.Mode
	// nearest is the resource of ino or, if the table has none yet, that of its nearest ancestor.
	nearest *resource
}

func (l *Lock) claim() claim { return claim{ino: l.Ino, mode: l.Wanted, nearest: l.resource} }

// findObstacle returns an obstacle to l's request, whoever its owner is. The request need not have
// been made yet.
func (g *gate) findObstacle(l *Lock, c claim) obstacle {
	if c.mode == queue.NL || g.isOpen() {
		return obstacle{}
	}
	own := g.arrivalOf(l)
	for first := range g.conflictingFirsts(c) {
		if g.arrivalOf(first.lock).isBefore(own) && !g.mayPass(c, first.lock.Ino, first.lock.Wanted) {
			return obstacle{local: first}
		}
	}

	var found obstacle
	contender := state.Contender{Ino: c.ino, Mode: c.mode, Session: g.session, FirstIndex: own.firstIndex}
	for w := range g.reports.View().EarlierWaits(contender) {
		if g.mayPass(c, w.Ino, w.Mode) {
			continue
		}
		if found.remote == nil {
			found = obstacle{remote: w, isOnlyHost: true}
		}
		if w.Ino != c.ino || w.Session != found.remote.Session {
			found.isOnlyHost = false
		}
		if w.FirstIndex < found.remote.FirstIndex {
			found.remote = w
		}
	}
	return found
}

// mayPass reports whether an earlier request for the given resource and mode is no obstacle to c,
// although they conflict.
func (g *gate) mayPass(c claim, ino uint64, mode queue.Mode) bool {
	return g.passesBlockedWriter(c, ino) || g.passesWaitForOrphan(c, ino, mode)
}

// passesWaitForOrphan reports whether c is for a directory, and an orphan lock blocks an earlier
// request below it, but not c. A hold can last for days, and one waiting writer would otherwise
// prevent all backups for that long.
func (g *gate) passesWaitForOrphan(c claim, ino uint64, mode queue.Mode) bool {
	v := g.reports.View()
	if ino == c.ino {
		return false
	}
	orphanMode := v.HostLock(c.ino, state.OrphanHolder) // includes the intents of those below
	if orphanMode == queue.None || !queue.Compatible(orphanMode, c.mode) {
		return false
	}

	isBlocked := false
	needed := mode
	for n := v.Node(ino); n != nil; n = v.Node(n.Parent) {
		isBlocked = isBlocked || !queue.Compatible(v.HostLock(n.Ino, state.OrphanHolder), needed)
		if n.Ino == c.ino {
			return isBlocked
		}
		needed = mode.Intent()
	}
	return false
}

// passesBlockedWriter reports whether c is a reader's, and a directory above both it and a writer's
// resource is held in a mode that admits only readers. That writer is no obstacle, or a backup and
// one writer would stop all reads.
func (g *gate) passesBlockedWriter(c claim, writerIno uint64) bool {
	if c.mode.Intent() != queue.CR {
		return false
	}
	dir := c.nearest
	for r := c.nearest; r != nil; r = r.parent {
		if r.ino == c.ino || r.ino == writerIno {
			dir = r.parent
		}
	}
	for ; dir != nil; dir = dir.parent {
		if mode := g.modeThatBlocksWriters(dir); mode == queue.PR || mode == queue.PW {
			return true
		}
	}
	return false
}

// modeThatBlocksWriters returns the mode of a lock on dir, on any host, that keeps writers out of
// it. It returns None if there is no such lock.
func (g *gate) modeThatBlocksWriters(dir *resource) queue.Mode {
	for l := range dir.q.ConflictingHolders(queue.CW) {
		return l.Mode
	}
	v := g.reports.View()
	for r := range v.ConflictingLocks(dir.ino, queue.CW) {
		if r.Session != g.session {
			return r.Mode
		}
	}
	for orphan := range v.OrphanLocks(dir.ino) {
		if !queue.Compatible(orphan.Mode, queue.CW) {
			return orphan.Mode
		}
	}
	return queue.None
}

// hasGone reports whether an obstacle may have stopped being one.
func (g *gate) hasGone(o obstacle) bool {
	if o.local != nil {
		return o.local.line == nil
	}
	return o.remote == nil || g.reports.View().Report(o.remote.ReportKey) != o.remote
}

// isBeingServed reports whether the host of a wait has the host lock that the wait needs, or is
// queued for it.
func (g *gate) isBeingServed(w *state.Report) bool {
	v := g.reports.View()
	return v.HostLock(w.Ino, w.Session).Covers(w.Mode) || v.HostWaitSince(w.Ino, w.Session) != 0
}

// isKnownToWait reports whether more than a report shows that an obstacle is waiting. The host of a
// remote one must hold or await a host lock where it is queued.
func (g *gate) isKnownToWait(o obstacle) bool {
	w := o.remote
	if w == nil {
		return o.isLocalWait()
	}
	v := g.reports.View()
	return v.HostLock(w.WaitsAt, w.Session) > queue.NL || v.HostWaitSince(w.WaitsAt, w.Session) != 0
}

// stopsOtherHost reports whether l's request may be an obstacle on another host.
func (g *gate) stopsOtherHost(l *Lock) bool {
	if g.isOpen() || g.reports.WaitID(l) == 0 {
		return false
	}
	for w := range g.reports.View().ConflictingWaits(l.Ino, l.Wanted) {
		if w.Session != g.session {
			return true
		}
	}
	return false
}

// isRequested reports whether a stopped or reported request wants the directory itself, in a mode
// that conflicts with intents.
func (g *gate) isRequested(dir uint64) bool {
	if g.isOpen() {
		return false
	}
	for range g.firstsBlockedBy(dir, queue.CW) {
		return true
	}
	for w := range g.reports.View().FirstWaits(dir) {
		if !queue.Compatible(w.Mode, queue.CW) {
			return true
		}
	}
	return false
}
