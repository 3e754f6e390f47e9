// This file asks other hosts who holds a resource. A lock is reported only once it is 50 ms old, so
// by the reports alone, a key that changes hands faster than that would always look free.

package lockd

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

const (
	holderQueryTimeout = 500 * time.Millisecond
	// holderAnswerTime is how long an answer stays in use. A program that has listed the locks then
	// reads or revokes them by name, and must find them again until their reports arrive.
	holderAnswerTime = time.Second
	// silentHostTime is how long a host is not asked again after it has failed to answer, so that it
	// delays only one of a series of questions.
	silentHostTime = 5 * time.Second

	maxHostsAsked      = 8  // about one resource
	maxHolderQueries   = 16 // in flight, because each one needs a connection
	maxHoldersAnswered = 64 // by one host
	maxHolderRounds    = 3  // how often a question follows a lock that has moved to another host
)

// holderQueries asks other hosts for their holders, and keeps the answers briefly. Its methods do
// not need core.mu.
type holderQueries struct {
	*core
	session *session
	turns   chan struct{} // semaphore of size maxHolderQueries
	shown   *shownWriters

	answersMu   sync.Mutex
	answers     map[uint64]holderAnswer // by resource
	authorships map[uint64]Authorship   // by resource
	failedAt    map[uint64]int64        // when each session last failed to answer
	prunedAt    int64
}

// holderAnswer is what the other hosts have said about one resource.
type holderAnswer struct {
	locks     []LockInfo
	askedAt   int64
	expiresAt int64
}

func newHolderQueries(c *core, s *session) *holderQueries {
	return &holderQueries{
		core:        c,
		session:     s,
		turns:       make(chan struct{}, maxHolderQueries),
		shown:       newShownWriters(),
		answers:     make(map[uint64]holderAnswer),
		authorships: make(map[uint64]Authorship),
		failedAt:    make(map[uint64]int64),
	}
}

func (q *holderQueries) ask(c *Call, ino uint64) {
	var asked []uint64
	for range maxHolderRounds {
		sessions := q.sessionsToAsk(ino)
		if len(sessions) == 0 || slices.Equal(sessions, asked) {
			return
		}
		asked = sessions

		c.ParkOnce()
		askedAt := q.cfg.Now()
		answers := make([][]LockInfo, len(sessions))
		var queries sync.WaitGroup
		for i, session := range sessions {
			queries.Go(func() { answers[i] = q.askSession(session, ino) })
		}
		queries.Wait()
		locks := slices.Concat(answers...)
		for i := range locks {
			locks[i].Flags &^= refusableFlag // listings do not show it
		}
		q.keepAnswer(ino, locks, askedAt)
		if len(q.unreportedLocks(q.View(), ino)) > 0 {
			return
		}
	}
}

// findRemoteHolders asks the other hosts in turn, whatever they have reported, and returns the first
// answer that names a holder.
func (q *holderQueries) findRemoteHolders(ino uint64) []LockInfo {
	for _, session := range q.sessionsWithHostLock(q.View(), ino) {
		if locks := q.askSession(session, ino); len(locks) > 0 {
			return locks
		}
	}
	return nil
}

// awaitSessions implements Host.AwaitHostsWithLock.
func (q *holderQueries) awaitSessions(c *Call, ino uint64) bool {
	v := q.View()
	for x := range v.HostLocks(ino) {
		if x.Session == state.OrphanHolder || x.Session == q.session.loadID() || x.Mode <= queue.NL {
			continue
		}
		c.ParkOnce()
		err := q.callSession(x.Session, func(ctx context.Context) error {
			_, err := q.cfg.Log.FindWriter(ctx, v.HostOf(x.Session), WriterQuery{Ino: ino, Session: x.Session, Index: v.Index()})
			return err
		})
		if err != nil {
			return false
		}
	}
	return true
}

// sessionsWithHostLock returns the other sessions that may have a holder, and are not known to be
// silent.
func (q *holderQueries) sessionsWithHostLock(v *state.View, ino uint64) (sessions []uint64) {
	n := v.Node(ino)
	if n == nil {
		return nil
	}
	for x := range v.HostLocks(ino) {
		isOtherHost := x.Session != state.OrphanHolder && x.Session != q.session.loadID()
		mayBeIntent := n.Dir && x.Mode <= queue.CW
		if isOtherHost && x.Mode > queue.NL && !mayBeIntent && !q.hasFailedWithin(x.Session, silentHostTime) {
			sessions = append(sessions, x.Session)
		}
		if len(sessions) == maxHostsAsked {
			break
		}
	}
	return sessions
}

// sessionsToAsk returns the other sessions that have a host lock on the resource, but have reported
// no holder. It adds those that have just named one, because it may have left since.
func (q *holderQueries) sessionsToAsk(ino uint64) []uint64 {
	v := q.View()
	sessions := q.sessionsWithHostLock(v, ino)
	if len(sessions) == 0 || len(q.answeredLocks(ino)) > 0 {
		return sessions
	}
	known := knownGrants(v, ino)
	return slices.DeleteFunc(sessions, func(session uint64) bool {
		return slices.ContainsFunc(known, func(g knownGrant) bool { return g.session == session })
	})
}

func (q *holderQueries) askSession(session, ino uint64) (locks []LockInfo) {
	host := q.View().HostOf(session)
	err := q.callSession(session, func(ctx context.Context) (err error) {
		locks, err = q.cfg.Log.ListHolders(ctx, host, ino)
		return err
	})
	if err != nil {
		return nil
	}
	for i := range locks {
		locks[i].Ino = ino
		locks[i].Host = host
		locks[i].session = session
	}
	return locks
}

// callSession waits for its turn to call a session's host, and records a failure to answer.
func (q *holderQueries) callSession(session uint64, call func(context.Context) error) error {
	select {
	case q.turns <- struct{}{}:
		defer func() { <-q.turns }()
	case <-time.After(holderQueryTimeout):
		return ErrTimeout
	}

	ctx, cancel := context.WithTimeout(context.Background(), holderQueryTimeout)
	defer cancel()
	err := call(ctx)
	if err != nil {
		q.log.Debug("cannot ask for the holders of a lock", "host", q.View().HostOf(session), "err", err)
		q.noteSilence(session)
	}
	return err
}

func (q *holderQueries) noteSilence(session uint64) {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	q.failedAt[session] = q.cfg.Now()
}

func (q *holderQueries) hasFailedWithin(session uint64, d time.Duration) bool {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	failedAt, hasFailed := q.failedAt[session]
	return hasFailed && q.cfg.Now()-failedAt < int64(d)
}

// keepAnswer stores an answer, unless a later question has been answered first.
func (q *holderQueries) keepAnswer(ino uint64, locks []LockInfo, askedAt int64) {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	now := q.cfg.Now()
	q.prune(now)
	if askedAt >= q.answers[ino].askedAt {
		q.answers[ino] = holderAnswer{locks: locks, askedAt: askedAt, expiresAt: now + int64(holderAnswerTime)}
	}
}

// prune forgets what has expired. The caller must hold answersMu.
func (q *holderQueries) prune(now int64) {
	if now-q.prunedAt < int64(holderAnswerTime) {
		return
	}
	maps.DeleteFunc(q.answers, func(_ uint64, a holderAnswer) bool { return now >= a.expiresAt })
	maps.DeleteFunc(q.authorships, func(_ uint64, a Authorship) bool { return now-a.UsedAt >= int64(authorshipTime) })
	maps.DeleteFunc(q.failedAt, func(_ uint64, at int64) bool { return now-at >= int64(silentHostTime) })
	q.prunedAt = now
}

func (q *holderQueries) answeredLocks(ino uint64) []LockInfo {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	if answer, ok := q.answers[ino]; ok && q.cfg.Now() < answer.expiresAt {
		return answer.locks
	}
	return nil
}

// unreportedLocks returns the locks of the last answer that v neither has nor contradicts. A listing
// thus never shows a lock twice, or next to one that excludes it.
func (q *holderQueries) unreportedLocks(v *state.View, ino uint64) (locks []LockInfo) {
	answered := q.answeredLocks(ino)
	if len(answered) == 0 {
		return nil
	}
	known := knownGrants(v, ino)
	unmatched := slices.Clone(known)
	for _, l := range answered {
		// Readers can share a token, but like the answer, their reports come oldest first.
		if i := slices.Index(unmatched, knownGrant{l.session, l.Mode, l.Token}); i >= 0 {
			unmatched = slices.Delete(unmatched, i, i+1)
			continue
		}
		isExcluded := slices.ContainsFunc(known, func(g knownGrant) bool { return !queue.Compatible(g.mode, l.Mode) })
		if !isExcluded && v.HostLock(ino, l.session).Covers(l.Mode) {
			locks = append(locks, l)
		}
	}
	return locks
}

// knownGrant is a lock that the replicated state has a report or a record of.
type knownGrant struct {
	session uint64
	mode    queue.Mode
	token   uint64
}

// knownGrants returns a resource's reported and orphan locks. In a crowd, it returns only some.
func knownGrants(v *state.View, ino uint64) (grants []knownGrant) {
	for r := range v.HeldReports(ino, CrowdSize) {
		if r.Mode > queue.NL && !isReleased(v, r) {
			grants = append(grants, knownGrant{r.Session, r.Mode, r.Token})
		}
	}
	for p := range v.OrphanLocks(ino) {
		if len(grants) >= CrowdSize {
			break
		}
		grants = append(grants, knownGrant{state.OrphanHolder, p.Mode, p.Token})
	}
	return grants
}
