// This file finds out whether an open(2) has waited for another holder.
//
// `( flock -n 9 || exit 1; job ) 9>FILE` must not run the job if somebody else is running it. But
// the open takes the lock, and cannot know that a try-lock follows. So it waits, and its grant is
// marked as late if a try-lock would have failed instead. Package fs then refuses the try-lock.
//
// Waiting alone proves nothing, because every uncached lock waits for the log. Neither do reports,
// which outlast their locks. The host therefore asks for the holders while the request waits.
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
}

// lateGrants watches the holders of the resources that opens are waiting for.
type lateGrants struct {
	*core
	host    lateGrantsHost
	table   *table.Table
	queries *holderquery.Client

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
	// excusedAt is when the holder was last one that may be refused.
	excusedAt int64
}

// tryLockDelay is how long after its grant the last try-lock on a resource was refused.
type tryLockDelay struct {
	ino   uint64
	delay time.Duration
}

func newLateGrants(c *core, host lateGrantsHost, t *table.Table, queries *holderquery.Client) *lateGrants {
	return &lateGrants{core: c, host: host, table: t, queries: queries, watches: make(map[uint64]*holderWatch)}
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
		w = &holderWatch{requests: make(map[*Lock]int64), pause: firstHolderCheck}
		w.timer = time.AfterFunc(w.pause, func() { g.check(ino, w) })
		g.watches[ino] = w
	}
	w.requests[l] = g.cfg.Now()
}

// removeWait undoes addWait. It accepts any lock.
func (g *lateGrants) removeWait(l *Lock) {
	g.mu.AssertHeld()
	w := g.watches[l.entry.Ino]
	if w == nil {
		return
	}
	delete(w.requests, l)
	if len(w.requests) == 0 {
		w.timer.Stop()
		delete(g.watches, l.entry.Ino)
	}
}

// check marks the requests that were waiting while the resource had a holder. It also marks those
// that have waited longer than a try-lock would for anything else, such as a lock on a directory
// above, or a host that does not answer. That limits the number of questions.
func (g *lateGrants) check(ino uint64, w *holderWatch) {
	askedAt := g.cfg.Now()
	holders := g.findHolders(ino)
	isInUse := slices.ContainsFunc(holders, func(l LockSummary) bool { return l.Flags&holderquery.RefusableFlag == 0 })

	g.mu.Lock()
	defer g.mu.Unlock()
	if g.phase == phaseClosed {
		return
	}
	if len(holders) > 0 && !isInUse {
		w.excusedAt = askedAt
	}
	for l, since := range w.requests {
		isOverdue := askedAt-max(since, w.excusedAt) >= int64(g.cfg.TryLockTimeout)
		if isOverdue || (isInUse && since <= askedAt) {
			l.ensureRare().lateGrant.IsLate = true
			g.removeWait(l)
		}
	}
	if len(w.requests) > 0 {
		w.pause = min(2*w.pause, maxHolderCheck)
		w.timer.Reset(w.pause)
	}
}

// findHolders returns at least one of a resource's holders, unless none of their hosts answers.
func (g *lateGrants) findHolders(ino uint64) []LockSummary {
	g.mu.AssertNotHeld()
	for p := range g.View().PersistentLocks(ino) {
		if p.Mode > queue.NL {
			return []LockSummary{{Mode: p.Mode}}
		}
	}

	if g.hasLocalHolder(ino) {
		ctx, cancel := context.WithTimeout(context.Background(), holderquery.Timeout)
		defer cancel()
		if holders, _ := g.host.LocalHolders(ctx, ino); len(holders) > 0 {
			return holders
		}
	}
	return g.queries.FindRemoteHolders(ino)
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
