package web

import (
	"cmp"
	"iter"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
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
	pageRows      = 200 // rows per table
	pageCycles    = 20
	pageQueue     = 8 // requests listed per file before other files get a turn
	pageBlockers  = 8 // blockers listed per request
	pageInherited = 8 // processes listed per request as sources of inherited locks

	blockersRead = 64 // candidate blockers examined per request
)

// A publicReader reads a state view for the status page. It returns only the locks and requests
// that every user on this machine may see.
type publicReader struct {
	view    *state.View
	mountFS *fs.FS // nil if no mount is open to all users
	now     time.Time
	filter  Filter
	cycles  map[state.ReportKey]state.CycleLink // the requests in suspected deadlocks
	users   map[uint32]string                   // cache of user names by UID
}

// PublicLocks is like PublicJobs, for locks and requests. The filter also selects the locks on the
// directories above its path.
func PublicLocks(v *state.View, mounts []*fs.Mounted, filter Filter, now time.Time) (*Locks, LockCounts) {
	p := publicReader{view: v, now: now, filter: filter, cycles: map[state.ReportKey]state.CycleLink{}, users: map[uint32]string{}}
	for _, m := range mounts {
		if isPublic(m) {
			p.mountFS = m.FS()
		}
	}
	held, waits, counts := p.findLocks()
	if p.mountFS == nil {
		return nil, counts
	}

	// The lists are non-nil, so that JSON shows [] rather than null.
	l := &Locks{Filter: string(filter), Held: []Lock{}, Waiting: []Lock{}, Deadlocks: []Deadlock{}}
	for _, x := range v.Suspicions() {
		for _, link := range x.Links {
			p.cycles[link.Wait] = link
			l.hasDeadlock = l.hasDeadlock || p.mountFS.IsPublic(link.Wait.Ino)
		}
	}

	l.HeldTotal, l.WaitingTotal = len(held), len(waits)
	l.HiddenWaiting = counts.HiddenWaiting
	l.More = counts.More

	slices.SortStableFunc(held, compareAge)
	for _, x := range firstRows(held) {
		l.Held = append(l.Held, p.describeLock(x))
	}
	for _, w := range p.chooseWaiters(waits) {
		l.Waiting = append(l.Waiting, p.describeWaiter(w))
	}
	for x := range newestFirst(v.Deadlocks(), pageCycles) {
		if p.mountFS.IsPublicCycle(x) && slices.ContainsFunc(x.Members, func(w state.DeadlockMember) bool { return p.matches(w.Wait.Ino) }) {
			l.Deadlocks = append(l.Deadlocks, p.describeDeadlock(x))
		}
	}
	return l, counts
}

// findLocks returns the locks and requests that match the filter and that every user may see, and
// the totals of all.
func (p *publicReader) findLocks() (held, waits []lockd.StateLock, counts LockCounts) {
	last := uint64(0) // the locks of a file mostly come together
	isVisible, matches := false, false
	isComplete := scanLocks(p.view, func(l lockd.StateLock) {
		if l.Ino != last {
			last = l.Ino
			isVisible = p.mountFS != nil && p.mountFS.IsPublic(l.Ino)
			matches = isVisible && p.matches(l.Ino)
		}
		counts.add(l, !isVisible)
		switch {
		case !matches:
		case l.IsWait:
			waits = append(waits, l)
		default:
			held = append(held, l)
		}
	})
	counts.More = !isComplete
	return held, waits, counts
}

func (p *publicReader) matches(ino uint64) bool {
	if p.filter == "" {
		return true
	}
	n, path := p.view.Node(ino), p.view.Path(ino)
	isDirAbove := n != nil && n.Dir && p.filter.isBelow(path)
	return isDirAbove || p.filter.matches(path)
}

// chooseWaiters returns up to pageRows requests to show: those in suspected deadlocks, then the
// next few for each file, then the rest.
func (p *publicReader) chooseWaiters(waits []lockd.StateLock) []lockd.StateLock {
	slices.SortStableFunc(waits, compareTurns)
	var rounds [][]lockd.StateLock
	queued := map[uint64]int{}
	for _, w := range waits {
		round := 0
		if _, inCycle := p.cycleLinkOf(w); !inCycle {
			round = 1 + queued[w.Ino]/pageQueue
			queued[w.Ino]++
		}
		for len(rounds) <= round {
			rounds = append(rounds, nil)
		}
		rounds[round] = append(rounds[round], w)
	}
	return firstRows(slices.Concat(rounds...))
}

// cycleLinkOf returns a request's place in a suspected deadlock, if it has one.
func (p *publicReader) cycleLinkOf(w lockd.StateLock) (link state.CycleLink, inCycle bool) {
	if w.Report != nil {
		link, inCycle = p.cycles[w.Report.ReportKey]
	}
	return link, inCycle
}

func firstRows[T any](list []T) []T { return list[:min(len(list), pageRows)] }

func compareAge(a, b lockd.StateLock) int { return cmp.Compare(a.Since, b.Since) }

// compareTurns puts requests for byte ranges last. They have queues of their own, and are in order.
func compareTurns(a, b lockd.StateLock) int {
	switch {
	case a.Range != nil && b.Range != nil:
		return 0
	case a.Range != nil:
		return 1
	case b.Range != nil:
		return -1
	}
	return a.Report.Turn().Compare(b.Report.Turn())
}

// describeLock returns the status page's row for a lock or request. It does not fill in the
// blockers.
func (p *publicReader) describeLock(x lockd.StateLock) Lock {
	l := Lock{Path: NewPath(p.view.Path(x.Ino)), Process: p.process(x), Mode: newMode(x), Since: time.Unix(0, x.Since), Age: timeSince(p.now, x.Since)}
	if fence := p.view.FenceOf(x.Ino, x.Mode); fence != state.NoFence && x.Orphan == nil && x.Range == nil {
		l.Fence = fence.String()
	}
	if x.Orphan != nil && x.Orphan.Options != nil {
		l.Ends = p.view.ExpiryOf(x.Orphan, p.now)
	}
	l.Note = noteOf(x)
	return l
}

// noteOf returns the note of a hold or a keyed lock, or "".
func noteOf(x lockd.StateLock) string {
	if x.Orphan == nil || x.Orphan.Options == nil {
		return ""
	}
	note := x.Orphan.Options.Note
	if x.Orphan.Key() == 0 {
		note = state.ParseHoldLabel(note).Note
	}
	return printableProse(note)
}

// describeWaiter returns the status page's row for a waiting request, including the request's
// blockers and inherited locks.
func (p *publicReader) describeWaiter(w lockd.StateLock) Lock {
	l := p.describeLock(w)
	link, inCycle := p.cycleLinkOf(w)
	l.Deadlock = inCycle
	if by := p.view.Report(link.Blocker); inCycle && by != nil && p.isPublicBlocker(&l, by.Ino) {
		l.BlockedBy = append(l.BlockedBy, p.describeBlocker(lockd.ReportedLock(p.view, by), true))
	}
	p.addMemberAsBlocker(&l, w.Ino)
	p.addBlockers(&l, w)
	if w.Report == nil {
		return l
	}

	for from := range lockd.InheritedLocks(p.view, w.Report) {
		if name := from.Party.String(); p.mountFS.IsPublic(from.Ino) && !slices.Contains(l.Inherits, name) {
			l.Inherits = append(l.Inherits, name)
		}
		if len(l.Inherits) == pageInherited {
			break
		}
	}
	slices.Sort(l.Inherits)
	return l
}

// addMemberAsBlocker adds the member of a requested file, which has no report, to l.BlockedBy.
func (p *publicReader) addMemberAsBlocker(l *Lock, ino uint64) {
	n := p.view.Node(ino)
	if n == nil || !n.Member.HoldsName() {
		return
	}
	party := notice.ProcessIdentity{Host: n.Member.Host, PID: n.Member.PID, Comm: n.Member.Comm}
	l.BlockedBy = append(l.BlockedBy, p.describeBlocker(lockd.StateLock{Party: party, Ino: ino, Mode: queue.EX}, false))
}

// addBlockers fills in l.BlockedBy with the processes whose locks block a request. If no lock
// blocks it, the list names the processes whose requests are queued ahead of it instead.
func (p *publicReader) addBlockers(l *Lock, w lockd.StateLock) {
	var earlier []Blocker
	link, _ := p.cycleLinkOf(w)
	looks := 0
	for by := range w.Blockers(p.view) {
		looks++
		if looks > blockersRead || len(l.BlockedBy) == pageBlockers {
			l.MoreBlockers = true
			break
		}
		if !p.isPublicBlocker(l, by.Ino) {
			continue
		}

		list := &l.BlockedBy
		if by.IsWait {
			list = &earlier
		}
		// A byte-range lock has no report, so a wait cycle identifies it by its process.
		b := p.describeBlocker(by, by.Range != nil && by.Session == link.Blocker.Session && by.Party.PID == link.BlockerPID)
		if !slices.ContainsFunc(*list, func(x Blocker) bool { return x.Process == b.Process }) && len(*list) < pageBlockers {
			*list = append(*list, b)
		}
	}

	if len(l.BlockedBy) == 0 {
		l.BlockedBy = earlier
	}
	if looks > 0 || w.Range != nil {
		return
	}
	if n := p.view.Node(w.Report.WaitsAt); n != nil && n.Dir {
		l.MoreBlockers = true // the search below a directory may have stopped early
	}
}

// isPublicBlocker reports whether the page may show a blocking lock on the resource ino. If not, it
// sets l.MoreBlockers to mark the list of blockers as incomplete.
func (p *publicReader) isPublicBlocker(l *Lock, ino uint64) bool {
	isPublic := p.mountFS.IsPublic(ino)
	l.MoreBlockers = l.MoreBlockers || !isPublic
	return isPublic
}

// describeBlocker returns the status page's description of x, a lock or request that blocks a
// waiter. The caller must have checked that every user may see x.
func (p *publicReader) describeBlocker(x lockd.StateLock, inCycle bool) Blocker {
	b := Blocker{Process: p.process(x), Note: noteOf(x), Waits: x.IsWait, Deadlock: inCycle}
	if x.Mode != queue.None {
		b.Path, b.Mode = NewPath(p.view.Path(x.Ino)), newMode(x)
	}
	return b
}

func (p *publicReader) describeDeadlock(x *state.DeadlockRecord) Deadlock {
	// The sessions may be gone by now, so the hosts' names come from the record.
	recorded := func(r *state.Report, host string) lockd.StateLock {
		l := lockd.ReportedLock(p.view, r)
		l.Party.Host = host
		return l
	}
	d := Deadlock{Time: time.Unix(0, x.Time), Ago: timeSince(p.now, x.Time), LeftOut: x.OmittedCount}
	for i, party := range x.Members {
		w := p.describeLock(recorded(party.Wait, party.Host))
		w.Deadlock = true
		w.BlockedBy = []Blocker{p.describeBlocker(recorded(party.Blocker, party.BlockerHost), true)}
		// The previous member is blocked by a lock that this process holds. If that lock is listed
		// under another process, this one has inherited it.
		before := x.Members[(i+len(x.Members)-1)%len(x.Members)]
		if from := recorded(before.Blocker, before.BlockerHost).Party.String(); from != w.Name {
			w.Inherits = []string{from}
		}
		d.Waits = append(d.Waits, w)
	}
	return d
}

func (p *publicReader) process(x lockd.StateLock) Process {
	comm, job := state.SplitProcessName(x.Party.Comm)
	process := Process{Name: x.Party.String(), Comm: output.Printable(comm), Job: output.Printable(job), Orphan: x.Orphan != nil, Kept: x.Orphan.Key() != 0}
	if process.Orphan && !process.Kept && x.Orphan.Options != nil {
		process.Holder = output.Printable(p.holderOf(x.Orphan))
	}
	return process
}

// holderOf returns the name to display as the holder of a hold. It takes one of these forms:
//
//	alice                 the user alice created the hold
//	alice (as root)       alice created it through sudo
//	pipeline-17 (as ci)   the user ci created it, and set its owner to pipeline-17
func (p *publicReader) holderOf(hold *state.PersistentLock) string {
	name, isKnown := p.users[hold.UID]
	if !isKnown {
		name = strconv.FormatUint(uint64(hold.UID), 10)
		if u, err := user.LookupId(name); err == nil {
			name = u.Username
		}
		p.users[hold.UID] = name
	}

	// The label is user-supplied, so always show the real user next to it.
	label := state.ParseHoldLabel(hold.Options.Note)
	if who := cmp.Or(label.Owner, label.SudoUser); who != "" {
		return who + " (as " + name + ")"
	}
	return name
}

func newMode(x lockd.StateLock) Mode {
	m := Mode{Mode: x.Mode.String()}
	if x.Range != nil {
		m.Range = x.Range.String()
	}
	return m
}

// timeSince returns the time that has elapsed since a timestamp in Unix nanoseconds. The result is
// rounded to 0.1 s and is never negative.
func timeSince(now time.Time, ns int64) time.Duration {
	return max(0, now.Sub(time.Unix(0, ns))).Round(100 * time.Millisecond)
}

// newestFirst yields the last n elements of list in reverse order.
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
