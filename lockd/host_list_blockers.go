// This file finds what blocks a request, for listings.

package lockd

import (
	"iter"
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Limits on the work of listing one request's blockers. maxBlockers caps the processes returned.
// That alone would not bound the scan, because one process can have any number of locks, so
// maxBlockersScanned caps the locks and requests examined. maxScannedBelow caps the search among
// the locks below a directory.
const (
	maxBlockers        = 64
	maxBlockersScanned = 4 * maxBlockers
	maxScannedBelow    = 4096
)

// findBlockers returns the processes that block a local request, and the processes from which the
// requester has inherited locks. Lister.Blockers later fills in the names of local blockers.
func (h *Host) findBlockers(l *Lock) (blockedBy, inherits []notice.ProcessIdentity) {
	h.lockAndUpdateTime()
	defer h.unlock()
	v := h.View()
	if r := h.waitReportOf(&l.entry); r != nil {
		inherits = listProcesses(InheritedLocks(v, r))
		if l.entry.IsStopped() {
			blockedBy = h.reportedBlockers(v, r, 0) // the gate goes by the reports
		}
	}
	if len(blockedBy) > 0 {
		return blockedBy, inherits
	}

	looks := 0
	for b := range h.table.Blockers(&l.entry, maxScannedBelow) {
		isCompatibleRequest := b.Waiting && queue.Compatible(b.Mode, modeNeededAt(b.Ino, &l.entry))
		switch {
		case isCompatibleRequest && len(blockedBy) > 0: // as in BlockersOf
		case b.Lock != nil:
			p := notice.ProcessIdentity{Host: h.cfg.Name, PID: descriptorOf(b.Lock).Opener, Unseen: b.Lock.User.(*Lock).pseudoPID()}
			if !slices.Contains(blockedBy, p) {
				blockedBy = append(blockedBy, p)
			}
		case b.Host:
			blockedBy = append(blockedBy, h.remoteBlockers(&l.entry, b.Ino)...)
		}
		looks++
		if len(blockedBy) >= maxBlockers || looks == maxBlockersScanned {
			break
		}
	}
	return blockedBy, inherits
}

// modeNeededAt returns the mode that the request t needs on its resource or on a directory above it.
func modeNeededAt(ino uint64, t *table.Lock) queue.Mode {
	if ino == t.Ino {
		return t.Wanted
	}
	return t.Wanted.Intent()
}

// remoteBlockers returns the processes on other hosts that block the request t at the given
// resource. A process can block t with a lock or with an earlier request. If a blocking host has
// not reported any lock yet, the result has an entry with only the host's name.
func (h *Host) remoteBlockers(t *table.Lock, at uint64) (list []notice.ProcessIdentity) {
	v := h.View()
	w := &state.Report{
		ReportKey:     state.ReportKey{Ino: t.Ino, Session: h.session.id()},
		ReportDetails: &state.ReportDetails{Kind: state.ReportWait, Mode: t.Wanted, WaitDetails: &state.WaitDetails{WaitsAt: at}},
	}
	w.FirstIndex = state.Unreported
	if r := h.waitReportOf(t); r != nil {
		w.FirstIndex = r.FirstIndex
	}
	list = h.reportedBlockers(v, w, h.session.id())

	for x := range v.HostLocks(at) {
		if x.Mode == queue.None || len(list) >= maxBlockers {
			break // the remaining hosts are only waiting, or the list is full
		}
		if x.Session == h.session.id() || x.Session == state.OrphanHolder || queue.Compatible(x.Mode, modeNeededAt(at, t)) {
			continue
		}
		host := v.HostOf(x.Session)
		if !slices.ContainsFunc(list, func(p notice.ProcessIdentity) bool { return p.Host == host }) {
			list = append(list, notice.ProcessIdentity{Host: host})
		}
	}
	return list
}

// reportedBlockers returns the processes that block the waiting request w. It considers orphan
// locks, reported locks and earlier requests. Processes in the given session are omitted, so that a
// host can list its own processes from its table instead. So are the requests of a session that
// this host has lost, because it has queued them again.
func (h *Host) reportedBlockers(v *state.View, w *state.Report, except uint64) (list []notice.ProcessIdentity) {
	looks := 0
	for l := range BlockersOf(v, w) {
		isStale := l.IsWait && h.hasLostSession(v, l.Session)
		if l.Session != except && !isStale && !slices.Contains(list, l.Party) {
			list = append(list, l.Party)
		}
		looks++
		if len(list) == maxBlockers || looks == maxBlockersScanned {
			break
		}
	}
	return list
}

// listProcesses returns the distinct processes that own the given locks, up to maxBlockers.
func listProcesses(locks iter.Seq[StateLock]) (list []notice.ProcessIdentity) {
	for l := range locks {
		if !slices.Contains(list, l.Party) {
			list = append(list, l.Party)
		}
		if len(list) == maxBlockers {
			break
		}
	}
	return list
}
