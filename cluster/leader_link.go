package cluster

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/replication"
	"github.com/lockfs/lockfs/lockd/state"
)

// While another host leads, this host keeps a link to it: a stream that carries its entries and renewals to the leader. A host
// outside raft's configuration has a link to a relay instead (relay_link.go).

const (
	minLinkPause  = 10 * time.Millisecond  // before the first new attempt to connect to the leader; doubled each time
	maxLinkPause  = 250 * time.Millisecond // at most
	linkWarnAfter = 3 * time.Second        // of failed attempts

	firstNudge = 30 * time.Millisecond // see catchUp
)

// leader returns the leader as this host knows it.
func (n *Node) leader() raftadapter.Leader { return n.raft.Leader() }

// linkToLeaders is the goroutine that keeps the link. A link ends when raft has another leader, or none.
func (n *Node) linkToLeaders() {
	changes := n.linkChanged
	o := raft.NewObserver(changes, false, func(o *raft.Observation) bool {
		_, is := o.Data.(raft.LeaderObservation)
		return is
	})
	n.raft.RegisterObserver(o)
	defer n.raft.DeregisterObserver(o)
	var failing time.Time // since when there is no link to this leader
	pause := time.Duration(0)
	var followed raftadapter.Leader // the last leader to which a link worked
	for was := (raftadapter.Leader{}); !n.isStopped(); {
		if n.isRelayed() {
			n.followRelays()
			continue
		}
		leader := n.leader()
		if leader != was {
			was, pause, failing = leader, 0, time.Time{}
		}
		var retry <-chan time.Time
		if leader.ID != "" && string(leader.ID) != n.id() {
			worked, err := n.keepLink(leader, changes)
			n.reannounceIfUnknown(err)
			if worked {
				followed = leader
			}
			if leader == followed && errors.Is(err, syscall.ECONNREFUSED) {
				n.noteLeaderStopped(leader)
			}
			switch {
			case worked:
				pause, failing = 0, time.Time{}
			case failing.IsZero():
				failing = time.Now()
			case time.Since(failing) > linkWarnAfter && !replication.IsNotLeader(err):
				n.rateLog.Warn("link "+string(leader.ID), "cannot send entries to the leader", "leader", leader.Address, "err", err)
			}
			pause = min(max(2*pause, minLinkPause), maxLinkPause)
			retry = time.After(pause)
		}
		if n.leader() != leader {
			continue
		}
		select {
		case <-changes:
		case <-retry:
		case <-n.stop:
			return
		}
	}
}

// reviewLink makes linkToLeaders check whether this host needs a relay.
func (n *Node) reviewLink() {
	select {
	case n.linkChanged <- raft.Observation{}:
	default:
	}
}

// keepLink keeps a link to a leader until it breaks or there is another leader. It reports whether the link ever worked.
func (n *Node) keepLink(to raftadapter.Leader, changes <-chan raft.Observation) (worked bool, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	type result struct {
		worked bool
		err    error
	}
	ended := make(chan result, 1)
	go func() {
		worked, err := n.runLink(ctx, to)
		ended <- result{worked, err}
	}()
	for {
		select {
		case r := <-ended:
			return r.worked, r.err
		case <-changes:
			if n.leader() == to && !n.isRelayed() {
				continue
			}
		case <-n.stop:
		}
		cancel()
		r := <-ended
		return r.worked, r.err
	}
}

// runLink connects to a leader and sends entries until the link breaks.
func (n *Node) runLink(ctx context.Context, to raftadapter.Leader) (worked bool, err error) {
	c, err := n.port.ConnectHost(ctx, string(to.ID), string(to.Address))
	if err != nil {
		return false, err
	}
	defer c.Close()
	ctx, cancel := context.WithCancel(ctx)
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
	n.log.Debug("sending entries to the leader", "leader", accepted.Name, "address", to.Address, "term", accepted.Term)
	n.reportLeader(accepted.Name)
	defer n.reportLeader("")
	return true, n.forwardEntries(stream, first.Full, accepted.Index)
}

// forwardEntries sends entries and renewals until a stream breaks that the leader or a relay has accepted. This host is up to date once it has
// applied the entry with the index.
func (n *Node) forwardEntries(stream clusterpb.Cluster_ForwardClient, isLeaderFull bool, index uint64) error {
	ctx, cancel := context.WithCancel(stream.Context())
	caughtUp := make(chan struct{})
	go func() {
		defer close(caughtUp)
		n.catchUp(ctx, index)
	}()
	n.room.leaderFull.Store(isLeaderFull)
	n.expirer.RepeatBatches()
	err := replication.NewLeaderStream(n.proposer, n.expirer, &n.room.leaderFull).Run(stream)
	cancel()
	<-caughtUp
	return err
}

// catchUp waits until an entry was applied here. The raft of the leader may still use a broken connection to a host that was away. It
// notices that, and connects again, when it sends an entry, or else after several raftadapter.CommitTimeouts. So catchUp proposes entries
// without commands.
func (n *Node) catchUp(ctx context.Context, index uint64) {
	for pause := firstNudge; ; pause *= 2 {
		wait, cancel := ctx, func() {}
		if pause < raftadapter.CommitTimeout {
			wait, cancel = context.WithTimeout(ctx, pause)
		}
		err := n.appliedWaiters.Wait(wait, index, n.stateIndex)
		cancel()
		switch {
		case err == nil:
			n.noteCaughtUp()
			return
		case ctx.Err() != nil:
			return
		}
		n.proposer.Propose(state.EncodeEntry(nil), nil)
	}
}

// leaderObserver is an optional interface of a Host.
type leaderObserver interface {
	// SetLeader gets the name of the host that leads, or "" if there is none. It must be quick.
	SetLeader(name string)
}

// reportLeader tells the host and the followers the name of the leader.
func (n *Node) reportLeader(name string) {
	n.relaying.setLeader(name)
	if h, is := n.host.(leaderObserver); is {
		h.SetLeader(name)
	}
}
