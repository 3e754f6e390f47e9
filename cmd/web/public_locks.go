package web

import (
	"cmp"
	"iter"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Limits of the status page.
const (
	pageRows      = 200    // rows of each table
	pageLocksRead = 50_000 // locks that are read for one page
	pageCycles    = 20
	pageQueue     = 8 // requests for one file that come before those for the next one
	pageBlockers  = 8 // of one request
	pageInherited = 8 // inherited locks of one request that are looked at

	blockersRead = 64 // locks and requests that are looked at as blockers of one request
	// what blocks the lock of a directory is found among all locks: this limits the sum for one
	// page
	dirLocksRead = 500_000
)

// A publicReader describes the locks and requests that every user of this machine may see.
type publicReader struct {
	view   *state.View
	from   *fs.FS
	now    time.Time
	filter string                              // part of the path, as the page shows it; "": all
	cycles map[state.ReportKey]state.CycleLink // the requests in suspected deadlocks

	locksRead    int // by find
	dirLocksRead int
}

// PublicLocks returns the locks and requests that every user of this machine may see, and whose
// paths contain a text. It returns nil if no mount is open to all users.
func PublicLocks(v *state.View, mounts []*fs.Mounted, filter string, now time.Time) *Locks {
	p := publicReader{view: v, now: now, filter: filter, cycles: map[state.ReportKey]state.CycleLink{}}
	for _, m := range mounts {
		if isPublic(m) {
			p.from = m.FS()
		}
	}
	if p.from == nil {
		return nil
	}
	for _, x := range v.Suspicions() {
		for _, link := range x.Links {
			p.cycles[link.Wait] = link
		}
	}
	// not nil: JSON shows them
	l := &Locks{Filter: filter, Held: []Lock{}, Waiting: []Lock{}, Deadlocks: []Deadlock{}}
	held, waits := p.find(&l.More)
	held = append(held, p.findOrphans(&l.More)...)
	l.HeldTotal, l.WaitingTotal = len(held), len(waits)
	slices.SortFunc(held, compareAge)
	for _, r := range held[:min(len(held), pageRows)] {
		l.Held = append(l.Held, p.lock(r))
	}
	for _, r := range p.chooseWaits(waits) {
		l.Waiting = append(l.Waiting, p.wait(r))
	}
	for x := range newestFirst(v.Deadlocks(), pageCycles) {
		if p.from.PublicCycle(x) && slices.ContainsFunc(x.Parties, func(w state.Party) bool { return p.matches(w.Wait.Ino) }) {
			l.Deadlocks = append(l.Deadlocks, p.deadlock(x))
		}
	}
	return l
}

// find returns the public locks and requests that match the filter. more is set if there are too
// many to read.
func (p *publicReader) find(more *bool) (held, waits []*state.Report) {
	last, matches := uint64(0), false // reports are ordered by file
	for r := range p.view.AllReports() {
		if p.locksRead++; p.locksRead > pageLocksRead {
			*more = true
			break
		}
		if r.Ino != last {
			last, matches = r.Ino, p.from.Public(r.Ino) && p.matches(r.Ino)
		}
		switch {
		case !matches:
		case r.IsWait():
			waits = append(waits, r)
		default:
			held = append(held, r)
		}
	}
	return held, waits
}

func (p *publicReader) matches(ino uint64) bool {
	return p.filter == "" || strings.Contains(NewPath(p.view.Path(ino)).Text, p.filter)
}

// chooseWaits returns the requests for the page: those in suspected deadlocks, then the oldest ones
// of each file, then the others.
func (p *publicReader) chooseWaits(waits []*state.Report) []*state.Report {
	slices.SortFunc(waits, compareAge)
	rank, queued := make(map[*state.Report]int, len(waits)), map[uint64]int{}
	for _, r := range waits {
		if _, inCycle := p.cycles[r.ReportKey]; !inCycle {
			rank[r] = 1 + queued[r.Ino]/pageQueue
			queued[r.Ino]++
		}
	}
	slices.SortStableFunc(waits, func(a, b *state.Report) int { return cmp.Compare(rank[a], rank[b]) })
	return waits[:min(len(waits), pageRows)]
}

func compareAge(a, b *state.Report) int { return cmp.Compare(a.Since, b.Since) }

// lock describes a lock, or a request without what blocks it.
func (p *publicReader) lock(r *state.Report) Lock {
	l := Lock{Path: NewPath(p.view.Path(r.Ino)), Process: p.processOf(r, p.hostOf(r)), Mode: Mode{Mode: r.Mode.String()},
		Since: time.Unix(0, r.Since), Age: timeSince(p.now, r.Since)}
	if fence := p.view.FenceOf(r.Ino, r.Mode); fence != state.NoFence && r.Session != state.OrphanHolder {
		l.Fence = fence.String()
	}
	if r.Session == state.OrphanHolder {
		if x := p.view.PersistentLock(state.PersistentKey(r.ReportKey)); x.Terms != nil {
			l.Ends, l.Note = p.view.EndOf(x, p.now), output.Printable(x.Terms.Note)
		}
	}
	return l
}

// wait describes a request.
func (p *publicReader) wait(r *state.Report) Lock {
	l := p.lock(r)
	if link, ok := p.cycles[r.ReportKey]; ok {
		l.Deadlock = true
		if by := p.view.Report(link.Blocker); by != nil {
			if p.isPublicBlocker(&l, by.Ino) {
				l.BlockedBy = append(l.BlockedBy, p.blocker(by, p.hostOf(by), true))
			}
		}
	}
	if r.Kind == state.ReportRange {
		p.addRange(&l, r)
	} else {
		p.addOrphanBlockers(&l, r)
		p.addBlockers(&l, r)
	}
	for _, k := range r.HeldLocks[:min(len(r.HeldLocks), pageInherited)] {
		if from := p.view.Report(k); from != nil && from.Tgid != r.Tgid && p.from.Public(from.Ino) {
			l.Inherits = append(l.Inherits, p.processOf(from, p.hostOf(from)).Name)
		}
	}
	slices.Sort(l.Inherits)
	l.Inherits = slices.Compact(l.Inherits)
	return l
}

// addBlockers adds the processes whose locks block a request or, if there are none, those whose
// earlier requests do.
func (p *publicReader) addBlockers(l *Lock, r *state.Report) {
	if n := p.view.Node(r.WaitsAt); n != nil && n.Dir {
		if p.dirLocksRead += p.locksRead; p.dirLocksRead > dirLocksRead {
			l.MoreBlockers = true
			return
		}
	}
	var earlier []Blocker
	looks := 0
	for by := range p.view.Blockers(r) {
		if looks++; looks > blockersRead || len(l.BlockedBy) == pageBlockers {
			l.MoreBlockers = true
			break
		}
		if !p.isPublicBlocker(l, by.Ino) {
			continue
		}
		list := &l.BlockedBy
		if by.IsWait() {
			list = &earlier
		}
		b := p.blocker(by, p.hostOf(by), false)
		if !slices.ContainsFunc(*list, func(x Blocker) bool { return x.Process == b.Process }) && len(*list) < pageBlockers {
			*list = append(*list, b)
		}
	}
	if len(l.BlockedBy) == 0 {
		l.BlockedBy = earlier
	}
}

// addRange adds the range of a request for a byte-range lock, and the first lock that blocks it.
func (p *publicReader) addRange(l *Lock, r *state.Report) {
	for w := range p.view.RangeWaits(r.Ino) {
		if w.Session != r.Session || w.ID != r.RangeID {
			continue
		}
		l.Mode = rangeMode(w.Range)
		if by, ok := p.view.RangeConflict(r.Ino, w.Range); ok {
			s, _ := p.view.Session(by.Session)
			holder := newProcess(notice.Party{Host: s.Host, PID: by.PID, Comm: by.Comm})
			l.BlockedBy = []Blocker{{Path: l.Path, Process: holder, Mode: rangeMode(by), Deadlock: l.Deadlock}}
		}
	}
}

func rangeMode(r state.Range) Mode {
	mode := queue.PR
	if r.Write {
		mode = queue.EX
	}
	return Mode{Mode: mode.String(), Range: lockd.ByteRange{Start: r.Start, End: r.End}.String()}
}

// isPublicBlocker reports whether the page may name a process that blocks a request by its lock of
// a resource. If not, the request only says that it has more blockers.
func (p *publicReader) isPublicBlocker(l *Lock, ino uint64) bool {
	isPublic := p.from.Public(ino)
	l.MoreBlockers = l.MoreBlockers || !isPublic
	return isPublic
}

// blocker describes a public lock or request that blocks a request.
func (p *publicReader) blocker(r *state.Report, host string, inCycle bool) Blocker {
	b := Blocker{Process: p.processOf(r, host), Waits: r.IsWait(), Deadlock: inCycle}
	if r.Mode != queue.None {
		b.Path, b.Mode.Mode = NewPath(p.view.Path(r.Ino)), r.Mode.String()
	}
	return b
}

func (p *publicReader) deadlock(x *state.DeadlockRecord) Deadlock {
	d := Deadlock{Time: time.Unix(0, x.Time), Ago: timeSince(p.now, x.Time), LeftOut: x.LeftOut}
	for i, party := range x.Parties {
		w := p.lock(party.Wait)
		w.Process = p.processOf(party.Wait, party.Host)
		w.Deadlock = true
		w.BlockedBy = []Blocker{p.blocker(party.Blocker, party.BlockerHost, true)}
		// this process has its blocker, perhaps by inheritance
		before := x.Parties[(i+len(x.Parties)-1)%len(x.Parties)]
		if from := p.processOf(before.Blocker, before.BlockerHost); from.Name != w.Name {
			w.Inherits = []string{from.Name}
		}
		d.Waits = append(d.Waits, w)
	}
	return d
}

func (p *publicReader) hostOf(r *state.Report) string {
	if r.Session == state.OrphanHolder {
		return p.view.PersistentLock(state.PersistentKey{Ino: r.Ino, Session: r.Session, ID: r.ID}).Host
	}
	s, _ := p.view.Session(r.Session)
	return s.Host
}

// processOf names the process of a report, as listings do.
func (p *publicReader) processOf(r *state.Report, host string) Process {
	party := notice.Party{Host: host, PID: cmp.Or(r.Tgid, r.PID), Comm: r.Comm}
	if party.PID == 0 {
		party.Unseen = r.Started
	}
	process := newProcess(party)
	process.Orphan = r.Session == state.OrphanHolder
	process.Kept = process.Orphan && p.view.PersistentLock(state.PersistentKey(r.ReportKey)).Key() != 0
	return process
}

func newProcess(party notice.Party) Process {
	comm, job := state.SplitProcessName(party.Comm)
	return Process{Name: party.String(), Comm: output.Printable(comm), Job: output.Printable(job)}
}

// timeSince returns the time since ns, in nanoseconds since 1970.
func timeSince(now time.Time, ns int64) time.Duration {
	return max(0, now.Sub(time.Unix(0, ns))).Round(100 * time.Millisecond)
}

// newestFirst yields the last n elements of a list, the last one first.
func newestFirst[T any](list []T, n int) iter.Seq[T] {
	return func(yield func(T) bool) {
		for i := len(list) - 1; i >= max(0, len(list)-n); i-- {
			if !yield(list[i]) {
				return
			}
		}
	}
}

// isPublic reports whether every user of this machine can reach and use a mount.
func isPublic(m *fs.Mounted) bool {
	if !m.AllowOther() {
		return false
	}
	for dir := m.MountPoint(); dir != "/"; {
		dir = filepath.Dir(dir)
		var st unix.Statx_t // use cached attributes: do not wait for a file system
		err := unix.Statx(unix.AT_FDCWD, dir, unix.AT_STATX_DONT_SYNC|unix.AT_SYMLINK_NOFOLLOW, unix.STATX_MODE, &st)
		if err != nil || st.Mode&0o011 != 0o011 {
			return false
		}
	}
	return true
}
