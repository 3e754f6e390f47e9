// This file finds out whether an open(2) has waited for another holder.
//
// `( flock -n 9 || exit 1; job ) 9>FILE` must not run the job if somebody else is running it. But
// the open takes the lock, and cannot know that a try-lock follows. So it waits, and its grant is
// marked as late if somebody has held the lock meanwhile. Package fs then refuses the try-lock.
//
// Waiting proves nothing, however long it takes. In an election, or behind a dead host's cached lock,
// every host waits, and one of them must still run the job. Reports outlast their locks, so the host
// asks for the holders while the request waits. If it cannot ask, it goes by the replicated state:
//
//   - For a host that does not answer, that host's reports count.
//   - For the time in which this host had no quorum, a grant to another host counts. So does a commit
//     of the file's value, which the holder of `9>FILE` makes even if its host had the lock cached.
//
// A holder whose own try-lock is refused runs no job. If it counted, loops that reopen the file
// would keep making each other late. A late holder therefore does not count until it has had time
// to make that try-lock.

package lockd

import (
	"context"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/holderquery"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

const (
	// The pause before each question about a resource doubles from firstHolderCheck to
	// maxHolderCheck. A holder that finishes before it is asked goes unnoticed, as it would if the
	// open had come that much later.
	firstHolderCheck = 20 * time.Millisecond
	maxHolderCheck   = 160 * time.Millisecond
	// usualTryLockDelay is how long a program may take from its open to its try-lock. A file whose
	// programs have been seen to take longer gets more.
	usualTryLockDelay = 250 * time.Millisecond
)

// LateGrant describes a lock whose open(2) has waited for another holder; see
// Request.NotesLateGrant. The zero value describes any other lock.
type LateGrant struct {
	IsLate bool
	// RefusedMode is the mode that the lock had when a try-lock was refused, and None until then.
	RefusedMode queue.Mode
}

// lateGrantsHost is what lateGrants needs from the Host.
type lateGrantsHost interface {
	LocalHolders(ctx context.Context, ino uint64) ([]LockSummary, error)
	CheckLease() error
	HasLostLeader() bool
}

// lateGrants watches the holders of the resources that opens are waiting for.
type lateGrants struct {
	*core
	host     lateGrantsHost
	table    *table.Table
	proposer *proposer
	queries  *holderquery.Client

	// Guarded by core.mu.
	watches       map[uint64]*holderWatch // by resource
	tryLockDelays [64]tryLockDelay        // by resource, modulo the length
}

// holderWatch is the question that the waiting opens of one resource share.
type holderWatch struct {
	// requests has the start time of each waiting request that is not late yet.
	requests map[*Lock]int64
	timer    *time.Timer
	pause    time.Duration
	// startedAt is when the pause last began to grow.
	startedAt int64
	// isBehind is set from a probe that the leader did not answer until one that it does. A host
	// in a partition takes seconds to lose its leader, and can miss a whole job meanwhile.
	isBehind  bool
	isProbing bool
	// caughtUpAt is when isBehind was last cleared.
	caughtUpAt int64
}

// queuePlace is where a request waits, and the mode that it needs there: its own on its file, or an
// intent on a directory above.
type queuePlace struct {
	ino  uint64
	mode queue.Mode
}

func queuePlaceOf(l *Lock) queuePlace {
	place := queuePlace{ino: l.entry.WaitsAt(), mode: l.wait.mode}
	if place.ino != l.entry.Ino {
		place.mode = place.mode.Intent()
	}
	return place
}

// tryLockDelay is how long after its grant the last try-lock on a resource was refused.
type tryLockDelay struct {
	ino   uint64
	delay time.Duration
}

func newLateGrants(c *core, host lateGrantsHost, t *table.Table, p *proposer, queries *holderquery.Client) *lateGrants {
	return &lateGrants{core: c, host: host, table: t, proposer: p, queries: queries, watches: make(map[uint64]*holderWatch)}
}

// addWait starts to look for holders on behalf of l's waiting request.
func (g *lateGrants) addWait(l *Lock) {
	g.mu.AssertHeld()
	if l.lateGrant().IsLate { // since before a reload
		return
	}
	ino := l.entry.Ino
	w := g.watches[ino]
	if w == nil {
		w = &holderWatch{requests: make(map[*Lock]int64), pause: firstHolderCheck, startedAt: g.cfg.Now()}
		w.timer = time.AfterFunc(w.pause, func() { g.check(w) })
		g.watches[ino] = w
	}
	w.requests[l] = g.cfg.Now()
}

// finishWait undoes addWait when l's request is granted or fails. It accepts any lock.
func (g *lateGrants) finishWait(l *Lock, isGranted bool) {
	g.mu.AssertHeld()
	w := g.watches[l.entry.Ino]
	if w == nil {
		return
	}
	since, isWatched := w.requests[l]
	behindUntil := w.caughtUpAt
	if w.isBehind {
		behindUntil = g.cfg.Now()
	}
	if isWatched && isGranted && g.wasWrittenBetween(l.entry.Ino, since, behindUntil) {
		l.ensureRare().lateGrant.IsLate = true
	}
	g.removeRequest(w, l)
}

func (g *lateGrants) removeRequest(w *holderWatch, l *Lock) {
	delete(w.requests, l)
	if len(w.requests) == 0 {
		w.timer.Stop()
		delete(g.watches, l.entry.Ino)
	}
}

// wasWrittenBetween reports whether a file's value was last committed between two readings of this
// host's clock. The time of a commit comes from the wall clock of the writer's host.
func (g *lateGrants) wasWrittenBetween(ino uint64, from, to int64) bool {
	if to <= from {
		return false
	}
	n := g.View().Node(ino)
	if n == nil {
		return false
	}
	writtenAt := n.Mtime - g.bootWallTime().UnixNano()
	return from < writtenAt && writtenAt <= to
}

// noteHostGrant asks again at once when a host gets a resource after a long wait. The next regular
// question could miss a short job, especially while the last one still waits for a dead host. If this
// host is catching up, the job may be over already, so another host's grant is proof enough.
func (g *lateGrants) noteHostGrant(ino uint64, mode queue.Mode, isForThisHost bool) {
	g.mu.AssertHeld()
	w := g.watches[ino]
	if w == nil {
		return
	}
	if w.isBehind && !isForThisHost {
		for l := range w.requests {
			if !queue.Compatible(mode, l.wait.mode) {
				l.ensureRare().lateGrant.IsLate = true
				g.removeRequest(w, l)
			}
		}
	}

	if len(w.requests) == 0 || g.cfg.Now()-w.startedAt < int64(maxHolderCheck) {
		return
	}
	w.startedAt = g.cfg.Now()
	w.pause = firstHolderCheck / 2 // check doubles it
	w.timer.Reset(0)
}

// check marks the requests that were waiting while somebody held the resource, or the directory at
// which they are queued.
func (g *lateGrants) check(w *holderWatch) {
	g.startProbe(w)
	var late []*Lock
	for place, requests := range g.groupByPlace(w) {
		if g.isInUse(place) {
			late = append(late, requests...)
		}
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if g.phase == phaseClosed {
		return
	}
	for _, l := range late {
		if _, isWaiting := w.requests[l]; isWaiting {
			l.ensureRare().lateGrant.IsLate = true
			g.removeRequest(w, l)
		}
	}
	if len(w.requests) > 0 {
		w.pause = min(2*w.pause, maxHolderCheck)
		w.timer.Reset(w.pause)
	}
}

// startProbe finds out whether this host keeps up with the log. It does not wait for the result,
// because the holders must be asked during an election too.
func (g *lateGrants) startProbe(w *holderWatch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if w.isProbing || len(w.requests) == 0 {
		return
	}
	w.isProbing = true
	go func() { // ends within the timeout
		isCaughtUp := g.proposer.awaitReadIndex(&Call{}, holderquery.Timeout)

		g.mu.Lock()
		defer g.mu.Unlock()
		if w.isBehind && isCaughtUp {
			w.caughtUpAt = g.cfg.Now()
		}
		w.isBehind = !isCaughtUp
		w.isProbing = false
	}()
}

func (g *lateGrants) groupByPlace(w *holderWatch) map[queuePlace][]*Lock {
	g.mu.Lock()
	defer g.mu.Unlock()
	groups := make(map[queuePlace][]*Lock)
	for l := range w.requests {
		place := queuePlaceOf(l)
		groups[place] = append(groups[place], l)
	}
	return groups
}

func (g *lateGrants) isCutOff() bool { return g.host.HasLostLeader() || g.host.CheckLease() != nil }

// isInUse reports whether a holder is in the way, other than one that may be refused itself.
func (g *lateGrants) isInUse(place queuePlace) bool {
	g.mu.AssertNotHeld()
	isInTheWay := func(l LockSummary) bool {
		return !queue.Compatible(l.Mode, place.mode) && l.Flags&holderquery.RefusableFlag == 0
	}

	if g.hasLocalHolder(place.ino) {
		ctx, cancel := context.WithTimeout(context.Background(), holderquery.Timeout)
		defer cancel()
		if holders, _ := g.host.LocalHolders(ctx, place.ino); slices.ContainsFunc(holders, isInTheWay) {
			return true
		}
	}
	if !g.isCutOff() && slices.ContainsFunc(g.recordedHolders(place.ino), isInTheWay) {
		return true
	}
	return slices.ContainsFunc(g.queries.FindRemoteHolders(place.ino), isInTheWay)
}

// recordedHolders returns the holders that only the replicated state can name: persistent locks, and
// the reported locks of hosts that do not answer.
func (g *lateGrants) recordedHolders(ino uint64) []LockSummary {
	holders := g.queries.SilentHolders(ino)
	for p := range g.View().PersistentLocks(ino) {
		holders = append(holders, LockSummary{Mode: p.Mode})
	}
	return holders
}

// hasLocalHolder is cheaper than LocalHolders, which first waits for the closes that are under way.
func (g *lateGrants) hasLocalHolder(ino uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for range g.table.ConflictingLocks(ino, queue.EX) {
		return true
	}
	return false
}

// mayBeRefused reports whether l's program may be about to learn that it has not got the lock.
func (g *lateGrants) mayBeRefused(l *Lock) bool {
	g.mu.AssertHeld()
	late := l.lateGrant()
	if !late.IsLate {
		return false
	}
	limit := usualTryLockDelay
	if last := g.lastDelay(l.entry.Ino); last.ino == l.entry.Ino {
		limit += 2 * last.delay
	}
	if late.RefusedMode != queue.None {
		limit += g.cfg.OpTimeout // it commits its truncation before it lets go
	}
	return g.cfg.Now()-l.entry.Since < int64(limit)
}

// refuse implements Host.RefuseLateGrant.
func (g *lateGrants) refuse(l *Lock) bool {
	g.mu.AssertHeld()
	late := l.lateGrant()
	if !late.IsLate || late.RefusedMode != queue.None || !l.entry.IsHeld() {
		return false
	}
	l.rare.lateGrant.RefusedMode = l.entry.Mode
	*g.lastDelay(l.entry.Ino) = tryLockDelay{ino: l.entry.Ino, delay: time.Duration(g.cfg.Now() - l.entry.Since)}
	return true
}

func (g *lateGrants) lastDelay(ino uint64) *tryLockDelay {
	return &g.tryLockDelays[ino%uint64(len(g.tryLockDelays))]
}
