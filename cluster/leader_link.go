package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// While another host is the leader, this host maintains a link to it: a gRPC stream that carries
// this host's entries and session renewals. A host outside the Raft configuration links to a relay
// instead (relay_link.go).

const (
	// The delay between attempts to connect to the leader doubles from minLinkPause to
	// maxLinkPause.
	minLinkPause  = 10 * time.Millisecond
	maxLinkPause  = 250 * time.Millisecond
	linkWarnAfter = 3 * time.Second // how long attempts must fail before a warning is logged

	firstCatchUpPause = 30 * time.Millisecond // see catchUp

	// linkAckTimeout is how long the link's packets may go unacknowledged before this host opens a
	// new link. A firewall that has forgotten a connection drops its packets silently, while it lets
	// new connections through. The renewals on the old link must be repeated before the lease ends.
	linkAckTimeout = 2 * time.Second
)

// uplink maintains this host's link, the stream that carries its entries and session renewals to
// the leader or to a relay.
type uplink struct {
	*localHost
	replica    *replica
	roster     *roster
	space      *diskSpace
	relayState *relayState
	placement  *placement
	elector    *elector
	comparer   *stateComparer

	relayChanges atomic.Uint64 // number of relay links that have failed
}

// linkToLeaders is the goroutine that keeps this host connected to the leader, either directly or
// through a relay. It drops a direct link when raft reports that the leader has changed or that
// there is no leader.
func (u *uplink) linkToLeaders() {
	changes := u.wakeups.linkChanged
	o := raft.NewObserver(changes, false, func(o *raft.Observation) bool {
		_, is := o.Data.(raft.LeaderObservation)
		return is
	})
	u.replica.raft.RegisterObserver(o)
	defer u.replica.raft.DeregisterObserver(o)

	var failing time.Time // when attempts to link to the current leader started failing
	pause := time.Duration(0)
	var followed raftadapter.Leader // the last leader to which a link worked
	for was := (raftadapter.Leader{}); !u.isStopped(); {
		if u.placement.isRelayed() {
			u.followRelays()
			continue
		}

		leader := u.replica.leader()
		if leader != was {
			was = leader
			pause = 0
			failing = time.Time{}
		}
		var retry <-chan time.Time
		if leader.ID != "" && string(leader.ID) != u.id() {
			worked, err := u.keepLink(leader, changes)
			u.reannounceIfUnknown(err)
			if worked {
				followed = leader
			}

			// If a leader that we were linked to now refuses connections, its daemon has exited, so
			// the election need not wait for a timeout.
			if leader == followed && errors.Is(err, syscall.ECONNREFUSED) {
				u.elector.noteLeaderStopped(leader)
			}

			switch {
			case worked:
				pause = 0
				failing = time.Time{}
			case failing.IsZero():
				failing = time.Now()
			case time.Since(failing) > linkWarnAfter && !replication.IsNotLeader(err):
				u.rateLog.Warn("link "+string(leader.ID), "cannot send entries to the leader", "leader", leader.Address, "err", err)
			}
			pause = min(max(2*pause, minLinkPause), maxLinkPause)
			retry = time.After(pause)
		}

		if u.replica.leader() != leader {
			continue
		}
		select {
		case <-changes:
		case <-retry:
		case <-u.stop:
			return
		}
	}
}

// reannounceIfUnknown makes this host request admission again if err shows that the leader or relay
// does not consider this host a member.
func (u *uplink) reannounceIfUnknown(err error) {
	if wire.IsRefusal(err, wire.Removed) || status.Code(err) == codes.PermissionDenied {
		signal(u.wakeups.reannounce)
	}
}

// keepLink maintains a stream to the given leader until the stream breaks or the leader changes. It
// reports whether the stream was ever established.
func (u *uplink) keepLink(to raftadapter.Leader, changes <-chan raft.Observation) (worked bool, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	type result struct {
		worked bool
		err    error
	}
	ended := make(chan result, 1)
	go func() {
		worked, err := u.runLink(ctx, to)
		ended <- result{worked, err}
	}()

	for {
		select {
		case r := <-ended:
			return r.worked, r.err
		case <-changes:
			if u.replica.leader() == to && !u.placement.isRelayed() {
				continue
			}
		case <-u.stop:
		}
		cancel()
		r := <-ended
		return r.worked, r.err
	}
}

// runLink connects to a leader and sends entries until the link breaks.
func (u *uplink) runLink(ctx context.Context, to raftadapter.Leader) (worked bool, err error) {
	c, err := u.roster.port.ConnectHost(ctx, string(to.ID), string(to.Address))
	if err != nil {
		return false, err
	}
	defer c.Close()

	ctx, cancel := u.newStreamContext(ctx)
	defer cancel()
	stream, err := clusterpb.NewClusterClient(c).Forward(ctx)
	if err != nil {
		return false, err
	}

	first, err := stream.Recv()
	if err != nil {
		return false, err
	}
	accepted := first.GetAccepted()
	if accepted == nil {
		return false, fmt.Errorf("%s does not say that it accepts entries", to.Address)
	}

	u.log.Debug("sending entries to the leader", "leader", accepted.Name, "address", to.Address, "term", accepted.Term)
	u.relayState.reportLeader(accepted.Name)
	defer u.relayState.reportLeader("")
	return true, u.forwardEntries(c, stream, first, accepted.Index)
}

// newStreamContext returns the context for a stream that forwards entries. It is canceled if this
// host starts or stops leading. Starting takes the stream away from the router, and stopping clears
// the leader's name. Only a new stream restores them.
//
// A host can start leading while it has a link. If its disk stalls right after its election, it
// links to the next leader before raft has completed the barrier of its own term.
func (u *uplink) newStreamContext(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	_, changed := u.replica.leadership.get()
	go func() {
		select {
		case <-changed:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// forwardEntries sends entries and renewals to the leader or a relay until the stream breaks. In
// the background, it waits for this host to apply the log up to the given index, checks that it has
// not diverged, and marks it as caught up.
func (u *uplink) forwardEntries(upstream *wire.Client, stream clusterpb.Cluster_ForwardClient, first *clusterpb.ForwardOut, index uint64) error {
	upstream.SetAckTimeout(linkAckTimeout)
	ctx, cancel := context.WithCancel(stream.Context())
	var checks sync.WaitGroup
	checks.Go(func() {
		if !u.catchUp(ctx, index) {
			return
		}
		if first.Accepted.GetAnswersReads() && u.replica.stateIndex() > index {
			checks.Go(func() { u.replica.checkLeaderHasApplied(ctx) })
		}
		canCompare := first.Accepted.GetAnswersDigests()
		if u.isReloaded || !canCompare { // programs are waiting for a reload, so it waits for no digest
			u.noteCaughtUp()
		}
		if canCompare {
			u.comparer.compareWithUpstream(ctx, upstream)
		}
	})

	u.space.leaderFull.Store(first.Full)
	u.replica.expirer.ResendBatches()
	s := replication.NewLeaderStream(u.replica.router, u.replica.expirer, &u.space.leaderFull)
	s.OnCheckpoint = u.replica.checkpoints.chosen.set
	if first.Accepted.GetAnswersReads() {
		s.Term = u.replica.raft.CurrentTerm
	}

	err := s.Run(stream)
	cancel()
	checks.Wait()
	return err
}

// catchUp waits until this host has applied the entry at the given index. Meanwhile, it proposes
// empty entries to prompt the leader to reconnect. It returns false if ctx is done first.
//
// If this host was down, the leader's connection to it may be broken. Raft reconnects as soon as it
// has an entry to send, but an idle leader takes several times raftadapter.CommitTimeout.
func (u *uplink) catchUp(ctx context.Context, index uint64) bool {
	for pause := firstCatchUpPause; ; pause *= 2 {
		wait, cancel := ctx, func() {}
		if pause < raftadapter.CommitTimeout {
			wait, cancel = context.WithTimeout(ctx, pause)
		}
		err := u.replica.appliedWaiters.Wait(wait, index, u.replica.stateIndex)
		cancel()
		switch {
		case err == nil:
			return true
		case ctx.Err() != nil:
			return false
		}
		u.replica.router.Propose(state.EncodeEntry(nil), nil)
	}
}
