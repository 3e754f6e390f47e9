// This file adds the locks and waits of other hosts to listings, from their reports.

package lockd

import (
	"cmp"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/holderquery"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// withRemoteLocks appends to infos the waits that other hosts have reported for a resource and, if
// withHeld is set, their held locks. Waits are grouped by host, in queue order.
func (h *Host) withRemoteLocks(infos []LockInfo, ino uint64, withHeld bool) []LockInfo {
	v := h.View()
	own := h.Session()
	var held, waits []*state.Report
	for r := range v.Reports(ino) {
		isWanted := withHeld || r.IsWait()
		switch {
		case !isWanted || !isOfOtherHost(v, r, own):
		case r.IsWait() && h.hasLostSession(v, r.Session): // the table has the request, if it still waits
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
	if withHeld {
		for _, l := range h.holderQueries.UnreportedLocks(v, ino) {
			infos = append(infos, *infoOfListedLock(&l))
		}
	}
	slices.SortStableFunc(waits, compareQueuePositions)
	for i, r := range waits {
		info := h.reportedLockInfo(v, r)
		info.Place = i + 1
		info.turn = r.Turn()
		info.findBlockers = func() (blockedBy, inherits []notice.ProcessIdentity) {
			return h.reportedBlockers(v, r, 0), listProcesses(InheritedLocks(v, r))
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
			return now.Report(r.ReportKey) == r && !holderquery.IsReleased(now, r)
		},
	}
	if r.IsWait() {
		info.Wanted = r.Mode
	} else {
		info.Mode = r.Mode
		info.IsLost = r.Flags&queue.Persistent == 0 && h.hasLostSession(v, r.Session)
	}
	return info
}

// hasLostSession reports whether id is a session that this daemon has given up, but that v still
// has. Without a quorum, such a session and its reports stay in the state for the whole outage.
func (h *Host) hasLostSession(v *state.View, id uint64) bool {
	if id == h.Session() {
		return false
	}
	s, exists := v.Session(id)
	return exists && s.Host == h.cfg.Name && instanceOf(s.Nonce) == h.InstanceID()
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

// isOfOtherHost reports whether the report r describes a current lock or waiting request on another
// host. The last argument is this host's session. The result is always false for byte ranges.
func isOfOtherHost(v *state.View, r *state.Report, own uint64) bool {
	return r.Session != own && r.Kind != state.ReportRange && !holderquery.IsReleased(v, r)
}

// compareQueuePositions orders the waits for one resource by host, and then by their position on
// that host. Those that are still at the gate, or at a directory above the resource, come last.
func compareQueuePositions(a, b *state.Report) int {
	position := func(r *state.Report) (group int, rank int64) {
		switch {
		case r.WaitsAt != r.Ino, table.IsStoppedPlace(r.Rank):
			return 2, r.Since
		case r.AmongConversions:
			return 0, r.Rank
		}
		return 1, r.Rank
	}
	groupA, rankA := position(a)
	groupB, rankB := position(b)
	return cmp.Or(cmp.Compare(a.Session, b.Session), cmp.Compare(groupA, groupB), cmp.Compare(rankA, rankB))
}

// sortByTurn merges the queues of several hosts into the order in which they will be served. The
// requests must be grouped by host, in queue order. A request takes the turn of an
// earlier one that is queued behind it.
func sortByTurn(requests []LockInfo) {
	for i := len(requests) - 1; i > 0; i-- {
		ahead, behind := &requests[i-1], &requests[i]
		if ahead.session == behind.session && behind.turn.Before(ahead.turn) {
			ahead.turn = behind.turn
		}
	}
	slices.SortStableFunc(requests, func(a, b LockInfo) int { return a.turn.Compare(b.turn) })
}
