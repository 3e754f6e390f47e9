// Locks and waits of other hosts in listings, from their reports.

package lockd

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// remoteLocks lists the reported locks and waits of other hosts. The waits come in the order of the
// queues, as far as that is known.
func (h *Host) remoteLocks(reports iter.Seq[*state.Report]) (infos []LockInfo) {
	v, own := h.View(), h.Session()
	var waits []*state.Report
	judge := reportJudge{view: v}
	for r := range reports {
		switch {
		case !judge.isOfOtherHost(r, own):
		case r.IsWait():
			waits = append(waits, r)
		default:
			infos = append(infos, h.reportedLockInfo(v, r))
		}
	}
	sortWaits(v, waits)
	for _, r := range waits {
		info := h.reportedLockInfo(v, r)
		info.findBlockers = func() (blockedBy, inherits []Party) { return reportedBlockers(v, r, 0), findParents(v, r) }
		infos = append(infos, info)
	}
	for i := range infos {
		if infos[i].Wanted == queue.None {
			continue
		}
		infos[i].Place = 1
		if i > 0 && infos[i-1].Ino == infos[i].Ino {
			infos[i].Place += infos[i-1].Place
		}
	}
	return infos
}

func (h *Host) reportedLockInfo(v *state.View, r *state.Report) LockInfo {
	listedAt := v.Index()
	info := LockInfo{
		Ino: r.Ino, Host: v.HostOf(r.Session), Convert: r.Kind == state.ReportConversion, Flags: r.Flags, PID: r.PID, Tgid: r.Tgid,
		Unseen: unseenNumber(r), UID: r.UID, Comm: r.Comm, Since: time.Unix(0, r.Since), Token: r.Token, reportID: r.ID,
		isCurrent: func() bool {
			judge := reportJudge{view: h.View()}
			return judge.view.Index() == listedAt || judge.view.Report(r.ReportKey) == r && !judge.isReleased(r)
		},
	}
	if r.IsWait() {
		info.Wanted = r.Mode
	} else {
		info.Mode = r.Mode
	}
	return info
}

// unseenNumber returns the number of an unseen process that a report is about, else 0.
func unseenNumber(r *state.Report) uint64 {
	if r.PID != 0 || r.Tgid != 0 {
		return 0
	}
	return r.Started
}

// reportJudge tells which reports of a view are out of date.
type reportJudge struct {
	view    *state.View
	ino     uint64            // of the last report of a persistent lock
	orphans map[leftLock]bool // of that resource
}

// leftLock is what an orphan lock has in common with the report of its last holder.
type leftLock struct {
	token uint64
	pid   uint32
}

// isReleased reports whether a reported lock is released, since its host does not have that much of
// the resource any more. The report is withdrawn later.
func (j *reportJudge) isReleased(r *state.Report) bool {
	return !r.IsWait() && (!j.view.HostLock(r.Ino, r.Session).Covers(r.Mode) || r.Flags&queue.Persistent != 0 && j.wasLeft(r))
}

// wasLeft reports whether a reported lock has become an orphan lock.
func (j *reportJudge) wasLeft(r *state.Report) bool {
	if j.ino != r.Ino {
		j.ino, j.orphans = r.Ino, nil
		for p := range j.view.OrphanLocks(r.Ino) {
			if j.orphans == nil {
				j.orphans = make(map[leftLock]bool)
			}
			j.orphans[leftLock{p.Token, p.PID}] = true
		}
	}
	return j.orphans[leftLock{r.Token, r.PID}]
}

// isOfOtherHost reports whether a report stands for a present lock or wait of another session, and
// not for a byte range.
func (j *reportJudge) isOfOtherHost(r *state.Report, own uint64) bool {
	return r.Session != own && r.Kind != state.ReportRange && !j.isReleased(r)
}

// sortWaits sorts waits by resource, then by the place of their hosts in the state's queue, then by
// their places in the queues of the hosts.
func sortWaits(v *state.View, waits []*state.Report) {
	type key struct{ ino, session uint64 }
	places := make(map[key]int)
	for _, r := range waits {
		if _, ok := places[key{r.Ino, r.Session}]; ok {
			continue
		}
		for x := range v.HostLocks(r.Ino) {
			places[key{r.Ino, x.Session}] = x.Place
		}
		places[key{r.Ino, r.Session}] += 0 // its host may have no request in the state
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
