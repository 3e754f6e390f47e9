package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/lockd/state"

	"github.com/lockfs/lockfs/cluster/gossip"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/cluster/wire"
)

// The members of a cluster are in two places: raft's configuration, and the list of hosts in the state, which has their names and
// addresses. A new host is put on the list first and into the configuration second, without a vote. A removed host is taken off the list
// first and out of the configuration second. So if a host is in the configuration and its removal was applied, any leader must take it out
// there. From format level 3 on, the configuration has only voters and spares (spares.go). The other hosts are on the list alone.
//
// Only the leader changes the members, one at a time (beginMemberChange).

// A round of watchMembers looks at all hosts, and each host that starts or stops causes several events
// of gossip. So with more than fewHosts these wait after a round: pausePerHost for each host, at most
// reviewPeriod. Changes of the state do not wait.
const (
	fewHosts     = 8
	pausePerHost = 10 * time.Millisecond
)

// watchMembers is the goroutine that knows where the other hosts are. On the leader it also looks after the votes.
func (n *Node) watchMembers() {
	var changed <-chan struct{} // of gossip
	if n.gossip != nil {
		changed = n.gossip.Changed()
	}
	review := time.NewTicker(reviewPeriod)
	review.Stop()
	votes, disks := voteReviewer{node: n}, diskReporter{node: n}
	var pause <-chan time.Time // nil: gossip causes a round at once
	for {
		heard := changed
		if pause != nil {
			heard = nil
		}
		select {
		case <-pause:
			pause = nil
			continue
		case <-heard:
		case <-n.reviewMembers:
		case <-review.C:
		case <-n.stop:
			review.Stop()
			return
		}
		select {
		case <-changed: // this round sees that news
		default:
		}
		others := n.otherHosts()
		if len(others) > fewHosts {
			pause = time.After(min(time.Duration(len(others))*pausePerHost, reviewPeriod))
		}
		n.updatePeers(others)
		n.saveRoots()
		n.dropRemovedHosts()
		disks.report(others)
		l, _ := n.leadership.get()
		if l == nil {
			review.Stop()
			votes.leadership = nil
			continue
		}
		if votes.leadership != l {
			votes = voteReviewer{node: n, leadership: l, gone: since{}, unlisted: since{}}
		}
		if review.Stop(); votes.review() {
			review.Reset(reviewPeriod)
		}
	}
}

// maxPeers is the most addresses of one kind that a host records for its next start.
const maxPeers = 64

// updatePeers takes over news about the other hosts from gossip and the state.
func (n *Node) updatePeers(others []gossip.Member) {
	view := n.view()
	n.book.Update(others, view)
	var peers []string
	for _, durable := range []bool{true, false} { // the voters come first
		for h := range view.Hosts() {
			if h.Durable == durable && h.ID != n.id() && h.Gossip != "" && len(peers) < maxPeers {
				peers = append(peers, h.Gossip)
			}
		}
	}
	// The next start needs them on disk: it can read the list only when entries are applied, for which it may have to find a leader first.
	if was := *n.peers.Load(); len(peers) > 0 && !slices.Equal(peers, was) {
		n.peers.Store(&peers)
		if err := n.data.SavePeers(peers); err != nil {
			n.log.Warn("cannot record the gossip addresses of the other hosts", "err", err)
		}
	}
	signal(n.peersChanged)
}

// joinAddresses returns the addresses at which gossip looks for the other members.
func (n *Node) joinAddresses() []string { return *n.peers.Load() }

// noteChanges handles changes of the state that concern the members. The goroutine that applies entries calls it.
func (n *Node) noteChanges(changes []state.Change) {
	if id := n.Identity(); id.Joined && !id.Founded {
		// The first entries are here. If they are missing at a later start, that is damage.
		if err := n.data.UpdateIdentity(func(id *storage.Identity) { id.Founded = true }); err != nil {
			n.log.Warn("cannot record that the first log entries have arrived", "err", err)
		}
	}
	for _, c := range changes {
		switch c.Kind {
		case state.HostRemoved:
			n.mu.Lock()
			n.removed[c.Host] = true
			n.toDrop = append(n.toDrop, c.Host)
			n.mu.Unlock()
			signal(n.programsChanged)
			if c.Host == n.id() {
				n.stopAsRemoved()
			}
		case state.HostSet:
			n.mu.Lock()
			delete(n.removed, c.Host)
			n.mu.Unlock()
		case state.SessionEnded:
			signal(n.sessionEnded)
			if c.Reason == state.ReasonLeft {
				n.releaseIdleLocks()
			}
		case state.LevelRaised:
			signal(n.programsChanged)
		case state.SessionOpened:
		default:
			continue
		}
		signal(n.reviewMembers)
	}
}

// releaseIdleLocks makes this host release the locks that it only caches, if another host has just ended its session and the voters that
// still have one are too few to decide anything. That other host stays a moment for this one (stayForQuorum). Otherwise, when all hosts are
// stopped one after another, the last one could not tell that it stops, and the values of these locks would be marked as invalid, as if the
// host had died.
func (n *Node) releaseIdleLocks() {
	voters, withSession := 0, 0
	for _, s := range n.book.Configured() {
		if s.Suffrage == raft.Voter {
			voters++
			if n.hasSession(string(s.ID)) {
				withSession++
			}
		}
	}
	if h, is := n.host.(idleReleaser); is && withSession <= voters/2 {
		h.GiveUpIdle()
	}
}

// idleReleaser is an optional interface of a Host.
type idleReleaser interface {
	// GiveUpIdle makes the host release its cached locks. It must be quick.
	GiveUpIdle()
}

// dropRemovedHosts ends the connections of hosts that were removed. These learn of it when they connect again.
func (n *Node) dropRemovedHosts() {
	n.mu.Lock()
	hosts := n.toDrop
	n.toDrop = nil
	n.mu.Unlock()
	for _, h := range hosts {
		n.port.Drop(h)
		if n.gossip != nil {
			n.gossip.Forget(h)
		}
	}
}

// isRemoved reports whether the removal of a host was applied here. Removals before the snapshot that this host started from are not known.
func (n *Node) isRemoved(host string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.removed[host]
}

// isMember reports whether a host is on the list or in raft's configuration.
func (n *Node) isMember(id string) bool {
	_, listed := n.view().Host(id)
	_, configured := n.configured(raft.ServerID(id))
	return listed || configured
}

// configured returns a host as raft's configuration has it.
func (n *Node) configured(id raft.ServerID) (s raft.Server, exists bool) {
	for _, s := range n.book.Configured() {
		if s.ID == id {
			return s, true
		}
	}
	return raft.Server{}, false
}

// voters returns the hosts that have a vote.
func (n *Node) voters() (all []raft.ServerID) {
	for _, s := range n.book.Configured() {
		if s.Suffrage == raft.Voter {
			all = append(all, s.ID)
		}
	}
	return all
}

// connect connects to the host with an ID, wherever it is.
func (n *Node) connect(ctx context.Context, id string) (*wire.Client, error) {
	return n.port.ConnectHost(ctx, id, n.book.Addresses(id)...)
}
