// This file adds the locks and waits of other hosts to listings, from their reports.

package lockd

import (
	"cmp"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// withRemoteLocks appends to infos the waits that other hosts have reported for a resource and, if
// withHeld is set, their held locks. Waits are in queue order as far as that is known.
func (h *Host) withRemoteLocks(infos []LockInfo, ino uint64, withHeld bool) []LockInfo {
	v := h.View()
	own := h.Session()
	var held, waits []*state.Report
	for r := range v.Reports(ino) {
		isWanted := withHeld || r.IsWait()
		switch {
		case !isWanted || !isOfOtherHost(v, r, own):
		case r.IsWait():
			waits = append(waits, r)
		default:
			held = append(held, r)
		}
	}

	infos = slices.Grow(infos, len(held)+len(waits))
	for _, r := range held {
		infos = append(infos, h.reportedLockInfo(v, r))
	}
	sortWaits(v, waits)
	for i, r := range waits {
		info := h.reportedLockInfo(v, r)
		info.Place = i + 1
		info.findBlockers = func() (blockedBy, inherits []notice.ProcessIdentity) {
			return reportedBlockers(v, r, 0), listProcesses(InheritedLocks(v, r))
		}
		infos = append(infos, info)
	}
	return infos
}

func (h *Host) reportedLockInfo(v *state.View, r *state.Report) LockInfo {
	listedAt := v.Index()
	info := LockInfo{
		Ino: r.Ino, Host: v.HostOf(r.Session), Convert: r.Kind == state.ReportConversion, Flags: r.Flags, PID: r.PID, Tgid: r.Tgid,
		PseudoPID: pseudoPIDOfReport(r), UID: r.UID, Comm: r.Comm, Since: time.Unix(0, r.Since), Token: r.Token, reportID: r.ID, session: r.Session,
		isCurrent: func() bool {
			now := h.View()
			if now.Index() == listedAt {
				return true
			}
			return now.Report(r.ReportKey) == r && !isReleased(now, r)
		},
	}
	if r.IsWait() {
		info.Wanted = r.Mode
	} else {
		info.Mode = r.Mode
	}
	return info
}

// pseudoPIDOfReport returns the pseudo-PID in a report, or 0 if the report has a real PID. A
// pseudo-PID is a made-up ID for a process in another PID namespace. Reports store it in the
// Started field.
func pseudoPIDOfReport(r *state.Report) uint64 {
	if r.PID != 0 || r.Tgid != 0 {
		return 0
	}
	return r.Started
}

// isReleased reports whether r is the leftover report of a lock that has already been released. A
// lock counts as released if its host lock no longer covers it, or if it has become an orphan.
func isReleased(v *state.View, r *state.Report) bool {
	if r.IsWait() {
		return false
	}
	if !v.HostLock(r.Ino, r.Session).Covers(r.Mode) {
		return true
	}
	return r.Flags&queue.Persistent != 0 && v.FindOrphanLock(r.Ino, r.Mode, r.Token, r.PID) != nil
}

// isOfOtherHost reports whether the report r describes a current lock or waiting request on another
// host. The last argument is this host's session. The result is always false for byte ranges.
func isOfOtherHost(v *state.View, r *state.Report, own uint64) bool {
	return r.Session != own && r.Kind != state.ReportRange && !isReleased(v, r)
}

// sortWaits sorts waits by resource, then by their host's position in the state's queue, and then
// by their position in that host's queue.
func sortWaits(v *state.View, waits []*state.Report) {
	type key struct{ ino, session uint64 }
	places := make(map[key]int)
	for _, r := range waits {
		if _, ok := places[key{r.Ino, r.Session}]; ok {
			continue
		}
		places[key{r.Ino, r.Session}] = 0 // its host may have no request in the state
		for x := range v.HostLocks(r.Ino) {
			places[key{r.Ino, x.Session}] = x.Place
		}
	}

	first := func(r *state.Report) int {
		if r.AmongConversions {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(waits, func(a, b *state.Report) int {
		return cmp.Or(cmp.Compare(a.Ino, b.Ino), cmp.Compare(places[key{a.Ino, a.Session}], places[key{b.Ino, b.Session}]),
			cmp.Compare(first(a), first(b)), cmp.Compare(a.Rank, b.Rank))
	})
}
