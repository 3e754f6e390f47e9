package cluster

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// All hosts apply the same log, so their states must be identical. A bug, a hardware failure or a
// rolled-back disk can break that, and two hosts might then grant the same lock. Each host therefore
// compares the digests of checkpoints with its upstream, which is the leader or its relay:
//
//	leader ── "compare checkpoint N" ──► follower ── "compare checkpoint N" ──► its followers
//	       ◄─ "your digest at N?" ──────          ◄─ "your digest at N?" ──────
//
// The leader chooses the checkpoints, so that all hosts hash the same ones at the same time. A
// follower also compares its newest checkpoint whenever it connects. If two digests differ, the
// voters decide who is wrong (state_arbitration.go).

const (
	// The leader limits the cost of hashing by waiting for a multiple of the last digest's CPU time
	// before it chooses another checkpoint. That comes to 1% of a core while the state changes.
	busyPauseFactor = 100
	idlePauseFactor = 5000
	minIdlePause    = time.Minute

	// digestTimeout limits the wait for another host's digest. It starts once this host has its own,
	// so that it suits a state of any size.
	digestTimeout = 3 * time.Second
)

// stateComparer detects that this host's state differs from that of its leader or relay.
type stateComparer struct {
	*localHost
	replica *replica
	arbiter *stateArbiter

	// Only the goroutine that applies entries uses these fields.
	lastChoice *checkpointDigest // nil if this host has not chosen a checkpoint yet
	chosenAt   time.Time
	hasChanged bool // since chosenAt, an entry did something other than renew sessions

	comparisons atomic.Uint64 // number of digests that were compared with an upstream's
}

// noteChanges records whether the applied entries did anything other than renew sessions.
func (c *stateComparer) noteChanges(changes []state.Change) {
	for i := 0; i < len(changes) && !c.hasChanged; i++ {
		kind := changes[i].Kind
		c.hasChanged = kind != state.SessionRenewed && kind != state.BatchRenewed
	}
}

// addCheckpoint records a checkpoint. On the leader, it also starts a comparison if one is due.
func (c *stateComparer) addCheckpoint(view *state.View, entryBytes int) {
	checkpoints := &c.replica.checkpoints
	checkpoints.add(view, entryBytes)
	if c.replica.isLeading() && view.HostCount() > 1 && c.isComparisonDue() {
		c.lastChoice = checkpoints.startDigest(view.Index())
		c.chosenAt = time.Now()
		c.hasChanged = false
		checkpoints.chosen.set(view.Index())
	}
}

func (c *stateComparer) isComparisonDue() bool {
	if c.lastChoice == nil {
		return true
	}
	select {
	case <-c.lastChoice.done:
	default:
		return false
	}
	pause := busyPauseFactor * c.lastChoice.cost
	if !c.hasChanged {
		pause = max(minIdlePause, idlePauseFactor*c.lastChoice.cost)
	}
	return time.Since(c.chosenAt) >= pause
}

// compareWithUpstream compares this host's state with that of its leader or relay until ctx is
// done. The host must have caught up with the log. It becomes ready after the first attempt, unless
// that puts it in quarantine.
func (c *stateComparer) compareWithUpstream(ctx context.Context, upstream *wire.Client) {
	// Until one comparison has succeeded, try every checkpoint. A host has none just after a reload,
	// and with a large state, the leader's next choice can be minutes away.
	checkpoints := &c.replica.checkpoints
	for {
		index, added := checkpoints.newest.get()
		isCompared := c.compare(ctx, upstream, index)
		if ctx.Err() == nil && !c.arbiter.isQuarantined.Load() {
			c.noteCaughtUp()
		}
		if isCompared {
			break
		}
		select {
		case <-added:
		case <-ctx.Done():
			return
		}
	}

	for {
		index, chosen := checkpoints.chosen.get()
		c.compare(ctx, upstream, index)
		select {
		case <-chosen:
		case <-ctx.Done():
			return
		}
	}
}

// compare compares one checkpoint, and polls the voters if this host may be wrong. It returns false
// if either side has no digest.
func (c *stateComparer) compare(ctx context.Context, upstream *wire.Client, index uint64) bool {
	own := c.replica.awaitCheckpoint(ctx, index)
	if own == nil {
		return false
	}
	call, cancel := withDigestTimeout(ctx, own)
	defer cancel()
	answer, err := clusterpb.NewClusterClient(upstream).Digest(call, &clusterpb.DigestRequest{Index: index})
	if err != nil || len(answer.Sum) == 0 || !own.await(ctx) {
		return false
	}

	c.comparisons.Add(1)
	vote := digestVote{voter: raft.ServerID(upstream.Peer().Host), sum: string(answer.Sum), isQuarantined: answer.IsQuarantined}
	differs := vote.sum != own.sum
	c.arbiter.noteComparison(vote.voter, index, differs)
	// A host that agrees with a quarantined relay differs from the leader too.
	if differs || answer.IsQuarantined {
		c.arbiter.pollVoters(ctx, own, vote)
	}
	return true
}

// awaitCheckpoint waits briefly for this host to apply the given entry, and starts hashing its
// checkpoint. It returns nil if there is none.
func (r *replica) awaitCheckpoint(ctx context.Context, index uint64) *checkpointDigest {
	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	if r.appliedWaiters.Wait(ctx, index, r.stateIndex) != nil {
		return nil
	}
	return r.checkpoints.startDigest(index)
}

// withDigestTimeout returns a context for requesting the counterpart of this host's own digest.
func withDigestTimeout(ctx context.Context, own *checkpointDigest) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		if !own.await(ctx) {
			return
		}
		const slowHostFactor = 10
		select {
		case <-time.After(digestTimeout + slowHostFactor*own.cost):
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// Digest returns the digest of one of this host's checkpoints to another member.
func (s *service) Digest(ctx context.Context, req *clusterpb.DigestRequest) (*clusterpb.DigestAnswer, error) {
	if err := s.node.checkMember(ctx); err != nil {
		return nil, err
	}
	own := s.node.replica.awaitCheckpoint(ctx, req.Index)
	if own == nil || !own.await(ctx) {
		return &clusterpb.DigestAnswer{}, nil
	}
	if req.IsDisputed {
		from, _ := wire.PeerOf(ctx)
		s.node.arbiter.handleDispute(raft.ServerID(from.Host), own)
	}
	return &clusterpb.DigestAnswer{Sum: []byte(own.sum), IsQuarantined: s.node.IsQuarantined()}, nil
}
