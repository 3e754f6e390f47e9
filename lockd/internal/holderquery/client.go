package holderquery

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

const (
	// Timeout is how long a host may take to answer.
	Timeout = 500 * time.Millisecond
	// holderAnswerTime is how long an answer stays in use. A program that has listed the locks then
	// reads or revokes them by name, and must find them again until their reports arrive.
	holderAnswerTime = time.Second
	// silentHostTime is how long a host is not asked again after it has failed to answer, so that it
	// delays only one of a series of questions.
	silentHostTime = 5 * time.Second

	maxHostsAsked    = 8  // about one resource
	maxHolderQueries = 16 // in flight, because each one needs a connection
	maxHolderRounds  = 3  // how often a question follows a lock that has moved to another host
)

var (
	errNoTurn     = errors.New("too many queries are in flight")
	errSilentHost = errors.New("the host has recently failed to answer")
)

// Peers calls other hosts. It is a part of lockd.Log.
type Peers interface {
	ListHolders(ctx context.Context, host string, ino uint64) ([]LockSummary, error)
	FindWriter(ctx context.Context, host string, q WriterQuery) (*LockSummary, error)
}

// Config configures a Client. All fields are required.
type Config struct {
	Peers   Peers
	View    func() *state.View // returns the current state
	Session func() uint64      // returns this host's session, or 0
	Now     func() int64
	Logger  *slog.Logger
	// CrowdSize limits how many of a resource's reports and orphan locks are examined.
	CrowdSize int
}

// A Client asks other hosts for their holders, and keeps the answers briefly. It is safe for
// concurrent use. A method that takes a park function calls it before each wait for another host.
type Client struct {
	cfg   Config
	turns chan struct{} // semaphore of size maxHolderQueries
	shown *shownWriters

	answersMu   sync.Mutex
	answers     map[uint64]holderAnswer // by resource
	authorships map[uint64]Authorship   // by resource
	failedAt    map[uint64]int64        // when each session last failed to answer
	prunedAt    int64
}

// holderAnswer is what the other hosts have said about one resource.
type holderAnswer struct {
	locks     []ListedLock
	askedAt   int64
	expiresAt int64
}

// New returns a Client that has no answers yet.
func New(cfg Config) *Client {
	return &Client{
		cfg:         cfg,
		turns:       make(chan struct{}, maxHolderQueries),
		shown:       newShownWriters(),
		answers:     make(map[uint64]holderAnswer),
		authorships: make(map[uint64]Authorship),
		failedAt:    make(map[uint64]int64),
	}
}

// Ask asks the hosts that may have unreported locks on a resource, and keeps their answers for
// [Client.UnreportedLocks].
func (q *Client) Ask(park func(), ino uint64) {
	var asked []uint64
	for range maxHolderRounds {
		sessions := q.sessionsToAsk(ino)
		if len(sessions) == 0 || slices.Equal(sessions, asked) {
			return
		}
		asked = sessions

		park()
		askedAt := q.cfg.Now()
		answers := make([][]ListedLock, len(sessions))
		var queries sync.WaitGroup
		for i, session := range sessions {
			queries.Go(func() { answers[i] = q.askSession(session, ino) })
		}
		queries.Wait()
		locks := slices.Concat(answers...)
		for i := range locks {
			locks[i].Flags &^= RefusableFlag // listings do not show it
		}
		q.keepAnswer(ino, locks, askedAt)
		if len(q.UnreportedLocks(q.cfg.View(), ino)) > 0 {
			return
		}
	}
}

// FindRemoteHolders asks the other hosts in turn, whatever they have reported, and returns the
// first answer that names a holder.
func (q *Client) FindRemoteHolders(ino uint64) (holders []LockSummary) {
	for _, session := range q.sessionsWithHostLock(q.cfg.View(), ino) {
		for _, l := range q.askSession(session, ino) {
			holders = append(holders, l.LockSummary)
		}
		if len(holders) > 0 {
			return holders
		}
	}
	return nil
}

// SilentHolders returns the modes of the locks that were reported by hosts that have recently failed
// to answer.
func (q *Client) SilentHolders(ino uint64) (holders []LockSummary) {
	v := q.cfg.View()
	for r := range v.HeldReports(ino, q.cfg.CrowdSize) {
		if q.hasFailedWithin(r.Session, silentHostTime) && !IsReleased(v, r) {
			holders = append(holders, LockSummary{Mode: r.Mode})
		}
	}
	return holders
}

// AwaitSessions waits until the hosts that could grant a resource from their caches have applied
// every entry that this host has. It returns false if one of them does not answer in time.
func (q *Client) AwaitSessions(park func(), ino uint64) bool {
	v := q.cfg.View()
	for x := range v.HostLocks(ino) {
		if x.Session == state.OrphanHolder || x.Session == q.cfg.Session() || x.Mode <= queue.NL {
			continue
		}
		park()
		err := q.callSession(x.Session, func(ctx context.Context) error {
			_, err := q.cfg.Peers.FindWriter(ctx, v.HostOf(x.Session), WriterQuery{Ino: ino, Session: x.Session, Index: v.Index()})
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
func (q *Client) sessionsWithHostLock(v *state.View, ino uint64) (sessions []uint64) {
	n := v.Node(ino)
	if n == nil {
		return nil
	}
	for x := range v.HostLocks(ino) {
		isOtherHost := x.Session != state.OrphanHolder && x.Session != q.cfg.Session()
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
func (q *Client) sessionsToAsk(ino uint64) []uint64 {
	v := q.cfg.View()
	sessions := q.sessionsWithHostLock(v, ino)
	if len(sessions) == 0 || len(q.answeredLocks(ino)) > 0 {
		return sessions
	}
	known := q.knownGrants(v, ino)
	return slices.DeleteFunc(sessions, func(session uint64) bool {
		return slices.ContainsFunc(known, func(g knownGrant) bool { return g.session == session })
	})
}

func (q *Client) askSession(session, ino uint64) (locks []ListedLock) {
	host := q.cfg.View().HostOf(session)
	var answer []LockSummary
	err := q.callSession(session, func(ctx context.Context) (err error) {
		answer, err = q.cfg.Peers.ListHolders(ctx, host, ino)
		return err
	})
	if err != nil {
		return nil
	}
	for _, l := range answer {
		locks = append(locks, ListedLock{LockSummary: l, Ino: ino, Host: host, Session: session})
	}
	return locks
}

// callSession waits for its turn to call a session's host, and records a failure to answer.
func (q *Client) callSession(session uint64, call func(context.Context) error) error {
	select {
	case q.turns <- struct{}{}:
		defer func() { <-q.turns }()
	case <-time.After(Timeout):
		return errNoTurn
	}

	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	err := call(ctx)
	if err != nil {
		q.cfg.Logger.Debug("cannot ask for the holders of a lock", "host", q.cfg.View().HostOf(session), "err", err)
		q.noteSilence(session)
	}
	return err
}

func (q *Client) noteSilence(session uint64) {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	q.failedAt[session] = q.cfg.Now()
}

func (q *Client) hasFailedWithin(session uint64, d time.Duration) bool {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	failedAt, hasFailed := q.failedAt[session]
	return hasFailed && q.cfg.Now()-failedAt < int64(d)
}

// keepAnswer stores an answer, unless a later question has been answered first.
func (q *Client) keepAnswer(ino uint64, locks []ListedLock, askedAt int64) {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	now := q.cfg.Now()
	q.prune(now)
	if askedAt >= q.answers[ino].askedAt {
		q.answers[ino] = holderAnswer{locks: locks, askedAt: askedAt, expiresAt: now + int64(holderAnswerTime)}
	}
}

// prune forgets what has expired. The caller must hold answersMu.
func (q *Client) prune(now int64) {
	if now-q.prunedAt < int64(holderAnswerTime) {
		return
	}
	maps.DeleteFunc(q.answers, func(_ uint64, a holderAnswer) bool { return now >= a.expiresAt })
	maps.DeleteFunc(q.authorships, func(_ uint64, a Authorship) bool { return now-a.UsedAt >= int64(authorshipTime) })
	maps.DeleteFunc(q.failedAt, func(_ uint64, at int64) bool { return now-at >= int64(silentHostTime) })
	q.prunedAt = now
}

func (q *Client) answeredLocks(ino uint64) []ListedLock {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	if answer, ok := q.answers[ino]; ok && q.cfg.Now() < answer.expiresAt {
		return answer.locks
	}
	return nil
}

// UnreportedLocks returns the locks of the last answer that v neither has nor contradicts. A
// listing thus never shows a lock twice, or next to one that excludes it.
func (q *Client) UnreportedLocks(v *state.View, ino uint64) (locks []ListedLock) {
	answered := q.answeredLocks(ino)
	if len(answered) == 0 {
		return nil
	}
	known := q.knownGrants(v, ino)
	unmatched := slices.Clone(known)
	for _, l := range answered {
		// Readers can share a token, but like the answer, their reports come oldest first.
		if i := slices.Index(unmatched, knownGrant{l.Session, l.Mode, l.Token}); i >= 0 {
			unmatched = slices.Delete(unmatched, i, i+1)
			continue
		}
		isExcluded := slices.ContainsFunc(known, func(g knownGrant) bool { return !queue.Compatible(g.mode, l.Mode) })
		if !isExcluded && v.HostLock(ino, l.Session).Covers(l.Mode) {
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
func (q *Client) knownGrants(v *state.View, ino uint64) (grants []knownGrant) {
	for r := range v.HeldReports(ino, q.cfg.CrowdSize) {
		if r.Mode > queue.NL && !IsReleased(v, r) {
			grants = append(grants, knownGrant{r.Session, r.Mode, r.Token})
		}
	}
	for p := range v.OrphanLocks(ino) {
		if len(grants) >= q.cfg.CrowdSize {
			break
		}
		grants = append(grants, knownGrant{state.OrphanHolder, p.Mode, p.Token})
	}
	return grants
}
