// This file finds out whether a value was committed during the PW or EX lock that is held on it, so
// that a leader is never listed with its predecessor's address.
//
// The replicated state cannot tell, because a host passes a lock between its processes without a
// log entry, and wall clocks can disagree. So the writer's host records the generation of the first
// commit during each lock. A view's log index would not do, because each host applies the log in
// its own batches. The value in a view belongs to a lock if
//
//   - the view includes that commit, which rules out a predecessor's value, and
//   - the lock was still held after the view was taken, which rules out a successor's.
//
// The second condition takes a round trip for each new value, so a caller has to ask for it.
// Otherwise a program that reads the status until it shows the same generation twice would never
// finish while the writer is busy.

package holderquery

import (
	"context"
	"maps"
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
	// writerQueryTime is the limit of a WriterQuery, which continues if its caller stops waiting.
	// Connecting to a distant host can take longer than Timeout.
	writerQueryTime = 5 * time.Second
)

// WriterQuery asks a host for its PW or EX lock on a resource.
type WriterQuery struct {
	Ino     uint64
	Session uint64 // the session in which the lock was listed
	Index   uint64 // the log entry that the host must have applied before it answers
}

// Authorship says whether one generation of a value was committed during one lock. That never
// changes, so a steady leader's host is asked only once. It is part of a handover.
type Authorship struct {
	Token      uint64
	Generation uint64
	IsAuthor   bool
	UsedAt     int64
}

// CheckWriter returns the lock to list in place of another host's writer, or nil for none, and
// whether n's value in v was committed during that lock. It returns listed itself if that lock
// stays. It may wait for the writer's host.
func (q *Client) CheckWriter(v *state.View, n *state.Node, listed *ListedLock, isSync bool) (writer *ListedLock, isAuthor bool) {
	if known, ok := q.findAuthorship(n, listed.Token, isSync); ok {
		return listed, known.IsAuthor
	}

	writer, err := q.askForWriter(v, n, *listed)
	switch {
	case err != nil:
		known, _ := q.findAuthorship(n, listed.Token, isSync) // another caller may have had an answer
		return listed, known.IsAuthor
	case writer == nil && listed.IsReported && listed.Flags&queue.Persistent == 0:
		return nil, false
	case writer == nil:
		// The lock is becoming an orphan, or its host has only just named it. Without it, a key that
		// changes hands quickly would look free.
		return listed, false
	case writer.Token == listed.Token:
		return listed, writer.HasCommitIn(n)
	}
	return writer, writer.HasCommitIn(n)
}

// askForWriter waits for fetchWriter as long as for any other query. A later answer serves the next
// caller.
func (q *Client) askForWriter(v *state.View, n *state.Node, listed ListedLock) (*ListedLock, error) {
	if q.hasFailedWithin(listed.Session, writerRetryTime) {
		return nil, errSilentHost
	}

	var writer *ListedLock
	err := q.callSession(listed.Session, func(ctx context.Context) error {
		answered := make(chan error, 1)
		go func() {
			var err error
			writer, err = q.fetchWriter(v, n, &listed)
			answered <- err
		}()
		select {
		case err := <-answered:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	if err != nil {
		return nil, err
	}
	return writer, nil
}

// fetchWriter asks the host of a listed lock for its writer, and keeps the Authorship.
func (q *Client) fetchWriter(v *state.View, n *state.Node, listed *ListedLock) (*ListedLock, error) {
	ctx, cancel := context.WithTimeout(context.Background(), writerQueryTime)
	defer cancel()
	answer, err := q.cfg.Peers.FindWriter(ctx, listed.Host, WriterQuery{Ino: n.Ino, Session: listed.Session, Index: v.Index()})
	if answer == nil {
		return nil, err
	}
	q.keepAuthorship(n.Ino, Authorship{Token: answer.Token, Generation: n.Generation, IsAuthor: answer.HasCommitIn(n)})
	return &ListedLock{LockSummary: *answer, Ino: n.Ino, Host: listed.Host}, err
}

func (q *Client) findAuthorship(n *state.Node, token uint64, isSync bool) (a Authorship, ok bool) {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	a = q.authorships[n.Ino]
	staysAuthor := !isSync && a.IsAuthor && a.Generation < n.Generation
	if a.Token != token || (a.Generation != n.Generation && !staysAuthor) {
		return Authorship{}, false
	}
	a.UsedAt = q.cfg.Now()
	q.authorships[n.Ino] = a
	return a, true
}

func (q *Client) keepAuthorship(ino uint64, a Authorship) {
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	a.UsedAt = q.cfg.Now()
	q.prune(a.UsedAt)
	q.authorships[ino] = a
}

// Export returns the authorships and the shown writers for a reload, both by resource. The next
// daemon needs the authorships because it serves its mounts before it can call other hosts.
func (q *Client) Export() (map[uint64]Authorship, map[uint64]ShownWriter) {
	shown := q.shown.export()
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	return maps.Clone(q.authorships), shown
}

// Import adds what the previous daemon's Export has returned.
func (q *Client) Import(authorships map[uint64]Authorship, shown map[uint64]ShownWriter) {
	q.shown.importFrom(shown)
	q.answersMu.Lock()
	defer q.answersMu.Unlock()
	maps.Copy(q.authorships, authorships)
}
