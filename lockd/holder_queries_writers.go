// This file finds out whether a value was committed during the PW or EX lock that is held on it, so
// that a leader is never listed with its predecessor's address.
//
// The replicated state cannot tell, because a host passes a lock between its processes without a
// log entry, and wall clocks can disagree. So the writer's host records the log index of the first
// commit during each lock. The value in a view belongs to a lock if
//
//   - the view includes that commit, which rules out a predecessor's value, and
//   - the lock was still held after the view was taken, which rules out a successor's.

package lockd

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

const (
	// authorshipTime is how long an Authorship is kept after its last use.
	authorshipTime = time.Minute
	// writerRetryTime takes the place of silentHostTime for a WriterQuery. It is shorter, because
	// followers have no address until the host answers.
	writerRetryTime = time.Second
)

// WriterQuery asks a host for its PW or EX lock on a resource.
type WriterQuery struct {
	Ino     uint64
	Session uint64 // the session in which the lock was listed
	Index   uint64 // the log entry that the host must have applied before it answers
}

// Authorship says whether one generation of a value was committed during one lock. That never
// changes, so a steady leader's host is asked only once. It is part of a [Handover].
type Authorship struct {
	Token      uint64
	Generation uint64
	IsAuthor   bool
	UsedAt     int64
}

// firstCommit records the first commit during the write lock that has the given token. A
// conversion between PW and EX keeps the token, and any other way to those modes changes it.
type firstCommit struct {
	token uint64
	index uint64
}

// firstCommitIndex returns the log index of the first commit during l's current write lock, or 0.
func (l *Lock) firstCommitIndex() uint64 {
	if l.rare == nil || !l.entry.Mode.Writes() || l.rare.firstCommit.token != l.entry.Token {
		return 0
	}
	return l.rare.firstCommit.index
}

// noteCommit records that the value was committed at the given log index, while l was its writer.
func (l *Lock) noteCommit(index uint64) {
	if l.firstCommitIndex() == 0 {
		l.ensureRare().firstCommit = firstCommit{token: l.entry.Token, index: index}
	}
}

// hasCommitIn reports whether v includes a commit that was made during the lock.
func (l *LockInfo) hasCommitIn(v *state.View) bool {
	return l.FirstCommit != 0 && l.FirstCommit <= v.Index()
}

// FindAuthor returns the token of the PW or EX lock during which n's value in v was committed. It
// returns 0 if that lock is not among the holders, or if its host does not answer. The holders must
// have been listed after v was taken.
//
// Reports lag, so the writer's host may answer that the lock has been released or passed on.
// FindAuthor returns the holders with that correction.
func (h *Host) FindAuthor(c *Call, v *state.View, n *state.Node, holders []*LockInfo) (token uint64, corrected []*LockInfo) {
	i := slices.IndexFunc(holders, func(l *LockInfo) bool { return l.Mode.Writes() })
	if i < 0 || n.Generation == 0 {
		return 0, holders
	}

	writer := holders[i]
	isAuthor := writer.hasCommitIn(v)
	if writer.session != 0 && h.CheckLease() == nil {
		c.ParkOnce()
		writer, isAuthor = h.holderQueries.checkWriter(v, n, writer)
	}
	if writer == nil {
		return 0, slices.Delete(holders, i, i+1)
	}
	holders[i] = writer
	if !isAuthor {
		return 0, holders
	}
	return writer.Token, holders
}

// LocalWriter answers another host's FindAuthor. It returns nil if there is no PW or EX lock.
func (h *Host) LocalWriter(ctx context.Context, q WriterQuery) (*LockInfo, error) {
	if err := h.proposer.awaitHandled(ctx, q.Index); err != nil {
		return nil, err
	}

	var infos []LockInfo
	h.lockAndUpdateTime()
	session := h.session.id()
	if l := h.writerOf(q.Ino); l != nil {
		infos = append(infos, h.lockInfo(&l.entry, h.bootWallTime()))
	}
	h.unlock()

	switch {
	case session != q.Session:
		return nil, errSessionLost // its locks exclude others until it ends in the state
	case infos == nil:
		return nil, nil
	}
	return &h.describeForOtherHost(infos)[0], nil
}

// writerOf returns the local PW or EX lock on a resource, or nil. It prefers a lock to its
// substitute.
func (h *Host) writerOf(ino uint64) (writer *Lock) {
	h.mu.AssertHeld()
	for t := range h.table.ConflictingLocks(ino, queue.PR) {
		if !t.Mode.Writes() {
			return nil // a CW lock excludes writers
		}
		writer = t.User.(*Lock)
		if !writer.lost.Load() {
			break
		}
	}
	return writer
}

// noteCommit tells a resource's local writer that the step to v has committed its value.
func (h *Host) noteCommit(ino uint64, v *state.View) {
	if l := h.writerOf(ino); l != nil {
		l.noteCommit(v.Index())
	}
}

// importFirstCommit restores what the previous daemon knew about the commits during l.
func (h *Host) importFirstCommit(l *Lock, x *LockHandover) {
	if x.FirstCommit != 0 {
		l.noteCommit(x.FirstCommit)
	}
	if x.TracksCommits || !l.entry.Mode.Writes() {
		return
	}
	v := h.View()
	grantedAt := h.bootWallTime().Add(time.Duration(l.entry.Since))
	if n := v.Node(l.entry.Ino); n != nil && seemsCommittedSince(n, grantedAt) {
		l.noteCommit(v.Index())
	}
}

// seemsCommittedSince goes by wall clocks, which is all that there is for a lock that was granted
// by a daemon before version 0.11.
func seemsCommittedSince(n *state.Node, grantedAt time.Time) bool {
	return n.Generation != 0 && n.Mtime >= grantedAt.UnixNano()
}

// checkWriter returns the lock to list in place of another host's writer, or nil for none, and
// whether n's value in v was committed during that lock.
func (q *holderQueries) checkWriter(v *state.View, n *state.Node, listed *LockInfo) (writer *LockInfo, isAuthor bool) {
	if known, ok := q.findAuthorship(n, listed.Token); ok {
		return listed, known.IsAuthor
	}

	writer, err := q.askForWriter(listed.Host, WriterQuery{Ino: n.Ino, Session: listed.session, Index: v.Index()})
	switch {
	case errors.Is(err, ErrOlderVersion):
		writer = listed
		isAuthor = seemsCommittedSince(n, listed.Since)
	case err != nil:
		known, _ := q.findAuthorship(n, listed.Token) // another caller may have had an answer
		return listed, known.IsAuthor
	case writer == nil && listed.reportID != 0 && listed.Flags&queue.Persistent == 0:
		return nil, false
	case writer == nil:
		// The lock is becoming an orphan, or its host has only just named it. Without it, a key that
		// changes hands quickly would look free.
		return listed, false
	default:
		writer.Ino = n.Ino
		writer.Host = listed.Host
		isAuthor = writer.hasCommitIn(v)
	}

	q.keepAuthorship(n.Ino, Authorship{Token: writer.Token, Generation: n.Generation, IsAuthor: isAuthor})
	if writer.Token == listed.Token {
		return listed, isAuthor
	}
	return writer, isAuthor
}

func (q *holderQueries) askForWriter(host string, query WriterQuery) (writer *LockInfo, err error) {
	if q.hasFailedWithin(query.Session, writerRetryTime) {
		return nil, ErrHostUnreachable
	}
	err = q.callSession(query.Session, func(ctx context.Context) (err error) {
		writer, err = q.cfg.Log.FindWriter(ctx, host, query)
		return err
	})
	return writer, err
}

func (q *holderQueries) findAuthorship(n *state.Node, token uint64) (a Authorship, ok bool) {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	a = q.authorships[n.Ino]
	if a.Token != token || a.Generation != n.Generation {
		return Authorship{}, false
	}
	a.UsedAt = q.cfg.Now()
	q.authorships[n.Ino] = a
	return a, true
}

func (q *holderQueries) keepAuthorship(ino uint64, a Authorship) {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	a.UsedAt = q.cfg.Now()
	q.prune(a.UsedAt)
	q.authorships[ino] = a
}

// exportTo hands over the authorships, because the next daemon serves its mounts before it can
// call other hosts.
func (q *holderQueries) exportTo(x *Handover) {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	x.Authorships = maps.Clone(q.authorships)
}

func (q *holderQueries) importFrom(x *Handover) {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	maps.Copy(q.authorships, x.Authorships)
}
