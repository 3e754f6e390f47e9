package cluster

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/lockd/state"
)

// A leader with the wrong MTU exchanges heartbeats, but no large entries. One of its own then blocks
// the log, and one of a follower's blocks that follower's link, with the renewals behind it. At either
// sign, the leader tests whether full packets pass (raftadapter.Raft.DoFullPacketsPass), and otherwise
// steps aside, so that the other voters elect one of them. A healthy cluster pays nothing for this.
//
// The times below and Config.leaderTimeout, after which the others miss the leader, add up to less
// than the outage that a command under `lockfs run` survives.
const (
	commitCheckPeriod = 500 * time.Millisecond
	// linkSilence is a little longer than the time between two renewals. With a longer session TTL,
	// each renewal is followed by one needless test.
	linkSilence       = state.DefaultTTL / 4
	fullPacketTimeout = 1500 * time.Millisecond
	// barrierStall is how long a new leader waits for its first commit before each test. Votes are
	// small, so a host with the wrong MTU can win an election, with large entries to send first.
	barrierStall = 2 * fullPacketTimeout
	// returnTTLs is how many session TTLs suffice for the leadership to go around all voters, and
	// then to last until a session has expired.
	returnTTLs = 12
)

// yieldIfPacketsVanish tests the packets at each stall, until l ends.
func (k *leadershipManager) yieldIfPacketsVanish(l *leadership) {
	for k.awaitStall(l) {
		k.testFullPackets(l.term)
	}
}

// testFullPackets steps aside if this host, as raft's leader in the given term, cannot exchange full
// packets with a majority of the voters.
func (k *leadershipManager) testFullPackets(term uint64) {
	r, voters := k.replica.raft, k.roster.voters()
	others := slices.DeleteFunc(slices.Clone(voters), func(id raft.ServerID) bool { return string(id) == k.id() })
	majority := len(voters)/2 + 1
	appended := r.LastIndex()
	if r.DoFullPacketsPass(majority-1, others, fullPacketTimeout) {
		return
	}
	if isLeader := r.State() == raft.Leader && r.CurrentTerm() == term; !isLeader || k.isStopped() || r.IsLogFailing(0) {
		return // small packets do not pass either
	}

	k.rateLog.Warn("mtu", "only small packets pass between this host and the other voters; check the MTU of the hosts and of their network",
		"address", k.roster.book.Own)
	if r.CommitIndex() >= appended && k.hasLeadershipReturned() {
		return
	}
	if err := k.stepAside(term, majority); err != nil {
		k.rateLog.Warn("yield", "this host cannot transfer the leadership yet", "reason", "only small packets pass", "err", err)
	}
}

// hasLeadershipReturned reports whether this host leads again soon after it has stepped aside. Its
// successors were then no better, as when most voters have the wrong MTU. Each new leader gives every
// session a full TTL, so if they kept taking turns, a dead host's locks would never be released.
func (k *leadershipManager) hasLeadershipReturned() bool {
	longestTTL := state.DefaultTTL
	for s := range k.replica.machine.View().Sessions() {
		longestTTL = max(longestTTL, s.TTL)
	}
	return k.replica.raft.HasSteppedAside(returnTTLs * longestTTL)
}

var errTooFewVoters = errors.New("too few of the other voters respond")

// stepAside ends a term, provided that the other voters have a majority without this host. Otherwise
// they could elect nobody, whereas this host can still commit small entries. They are asked through
// gossip, which needs no connection.
func (k *leadershipManager) stepAside(term uint64, majority int) error {
	var others []string
	for _, id := range k.listCandidates() {
		others = append(others, string(id))
	}
	if len(others) < majority || (k.roster.gossip != nil && !k.roster.gossip.AwaitPings(majority, others)) {
		return errTooFewVoters
	}
	return k.replica.raft.StepAside(term, transferTimeout)
}

// awaitStall waits until an entry is slow to commit, or a follower's link may be blocked. A link
// that falls silent shows that within linkSilence. By then, its last renewal can be almost twice as
// old, so an overdue renewal counts too. awaitStall returns false if the node stops or l ends first.
func (k *leadershipManager) awaitStall(l *leadership) bool {
	for {
		appended := k.replica.raft.LastIndex()
		select {
		case <-time.After(commitCheckPeriod):
			if k.replica.raft.CommitIndex() < appended || k.replica.expirer.IsRenewalOverdue() {
				return true
			}
		case <-k.wakeups.linkSilent:
			return true
		case <-l.done:
			return false
		case <-k.stop:
			return false
		}
	}
}

// watchedLink is the leader's end of a follower's link. It signals a channel if the follower sends
// nothing for linkSilence.
type watchedLink struct {
	clusterpb.Cluster_ForwardServer
	silence *time.Timer
}

// watchLink wraps a link. The timer keeps running after the link has ended, because a follower
// gives up on a link that is blocked.
func watchLink(stream clusterpb.Cluster_ForwardServer, silent chan struct{}) watchedLink {
	return watchedLink{stream, time.AfterFunc(linkSilence, func() { signal(silent) })}
}

func (w watchedLink) Recv() (*clusterpb.ForwardIn, error) {
	in, err := w.Cluster_ForwardServer.Recv()
	if err == nil {
		w.silence.Reset(linkSilence)
	}
	return in, err
}
