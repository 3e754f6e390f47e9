package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/replication"
)

// This file decides which hosts may vote. How a host casts its vote is in package raftadapter (vote.go), and how it stores it in package
// storage (vote_store.go).

// reviewPeriod is how often the leader reviews the voters while something remains to be done. It also does so whenever there is news about
// a host.
const reviewPeriod = time.Second

// goneAfter is how long a voter is gone before another host replaces it.
const goneAfter = 60 * time.Second

// voteReviewer decides on the leader which hosts have a vote, during one leadership. Its rules:
//
//   - If there are fewer voters than Config.Voters, a live host that has caught up gets a vote. Its log moves to disk before (prepare.go).
//   - If a voter is gone (gossip does not find it and it has no session) for goneAfter, such a host takes over its vote. The voter stays a
//     member, and follows the log again when it comes back.
//   - Hosts with the wish VotePrefer come first, then those in zones with few voters. If a host should rather have a vote than a voter has, it
//     takes its vote over.
//   - A host with the wish VoteNever has a vote only while no other can have it.
//   - If there are too many voters (the setting was lowered, or a replaced one came back), one loses its vote, an absent one first.
//   - If a host is in raft's configuration but was not on the list for goneAfter, it was removed: the leader that removed it did not
//     finish, and this host does not know of the removal because it began with a later snapshot. It is taken out of the configuration.
//   - If no vote changes, the spares are reviewed (spares.go).
type voteReviewer struct {
	node       *Node
	leadership *leadership
	gone       since     // voters and spares that are gone
	unlisted   since     // hosts that are not on the list
	failing    time.Time // since when changes fail; zero: they do not
}

// since has for each host that meets some condition since when it does.
type since map[raft.ServerID]time.Time

// lasts notes whether a host meets the condition, and reports whether it has met it for the given time.
func (s since) lasts(id raft.ServerID, met bool, period time.Duration) bool {
	if !met {
		delete(s, id)
		return false
	}
	if _, known := s[id]; !known {
		s[id] = time.Now()
	}
	return time.Since(s[id]) >= period
}

// review makes the next change, if one is due. It reports whether to review again soon, even without news.
func (v *voteReviewer) review() (again bool) {
	n := v.node
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	servers := n.book.Configured()
	for _, s := range servers {
		_, listed := n.view().Host(string(s.ID))
		listed = listed || string(s.ID) == n.id() // the host that creates a cluster is its first member, and on the list after that
		if v.unlisted.lasts(s.ID, !listed, n.config.goneAfter) || n.isRemoved(string(s.ID)) {
			v.report("cannot take a removed host out of the configuration", n.removeFromRaft(ctx, s.ID))
			return true
		}
	}
	census := n.takeCensus()
	hosts := census.voteCandidates(servers)
	voters, gone := 0, []raft.ServerID(nil)
	for i := range servers {
		h := &hosts[i]
		isReplaceable := h.votes || len(hosts) > len(servers)
		h.isGone = v.gone.lasts(h.id, isReplaceable && census.isGone(string(h.id)), n.config.goneAfter)
		if h.votes {
			voters++
		}
		if h.votes && h.isGone {
			gone = append(gone, h.id)
		}
	}
	for _, s := range []since{v.gone, v.unlisted} {
		maps.DeleteFunc(s, func(id raft.ServerID, _ time.Time) bool { _, is := n.configured(id); return !is })
	}
	again = len(v.gone)+len(v.unlisted) > 0
	if !n.isLeaving.Load() { // a host that leaves may have given another one a vote
		if voters > n.config.Voters {
			surplus := worstVoter(hosts).id
			if len(gone) > 0 {
				surplus = gone[0]
			}
			v.report("there are more voters than --voters asks for", n.demote(ctx, surplus))
			return true
		}
		if id := unwillingVoter(hosts); id != "" {
			v.report("cannot take the vote of a host that should have none", n.demote(ctx, id))
			return true
		}
	}
	if voters >= n.config.Voters && len(gone) == 0 && !hasBetterVoter(hosts) {
		return v.reviewSpares(ctx, hosts) || again
	}
	for _, next := range nextVoters(hosts) {
		if err := n.promote(ctx, next.id); err != nil {
			v.report("cannot give a host a vote yet", err)
			again = true
			continue
		}
		v.report("", nil)
		if len(gone) > 0 {
			v.report("cannot take the vote of a voter that is gone", n.demote(ctx, gone[0]))
		}
		signal(n.reviewMembers) // there may be more to do
		return true
	}
	return v.reviewSpares(ctx, hosts) || again
}

// voteCandidates returns the members with what decides on their votes: first the servers of raft's configuration, then the relayed hosts.
func (c *census) voteCandidates(servers []raft.Server) (list []voteCandidate) {
	configured := map[string]bool{}
	for _, s := range servers {
		configured[string(s.ID)] = true
		list = append(list, voteCandidate{id: s.ID, votes: s.Suffrage == raft.Voter})
	}
	for h := range c.view.Hosts() {
		if !configured[h.ID] && c.view.HasRelays() {
			list = append(list, voteCandidate{id: raft.ServerID(h.ID), isRelayed: true})
		}
	}
	for i := range list {
		h, id := &list[i], string(list[i].id)
		h.alive, h.isSelf = c.hostState(id) == StateAlive, id == c.node.id()
		h.wish, h.zone = c.voteWishOf(id)
	}
	return list
}

// report logs an error only once changes have failed for reportAfter. It is ordinary that a host has yet to catch up.
func (v *voteReviewer) report(msg string, err error) {
	switch {
	case err == nil:
		v.failing = time.Time{}
	case v.failing.IsZero():
		v.failing = time.Now()
	case time.Since(v.failing) > reportAfter:
		v.node.rateLog.Warn(msg, msg, "err", err)
	}
}

const reportAfter = 10 * time.Second

// isGone reports whether another host seems to be gone.
func (n *Node) isGone(id raft.ServerID) bool { return n.takeCensus().isGone(string(id)) }

// maxLag is how many entries a host may be behind when it gets a vote. From then on commits may wait for it.
const maxLag = 256

// promote gives a host a vote, if it has caught up and its log is on disk.
func (n *Node) promote(ctx context.Context, id raft.ServerID) error {
	index := n.stateIndex()
	c, err := n.connect(ctx, string(id))
	if err != nil {
		return err
	}
	defer c.Close()
	client := clusterpb.NewClusterClient(c)
	st, err := client.Status(ctx, &clusterpb.StatusRequest{})
	if err != nil {
		return err
	}
	if st.Applied == 0 || st.Applied+maxLag < index {
		return fmt.Errorf("host %s has applied entry %d of %d", st.Name, st.Applied, index)
	}
	p, err := client.Prepare(ctx, &clusterpb.PrepareRequest{Host: string(id)})
	switch {
	case err != nil:
		return err
	case p.Error != nil:
		return fmt.Errorf("host %s: %s", st.Name, printable(p.Error.Text))
	case !p.Durable:
		return fmt.Errorf("host %s does not keep its log on disk", st.Name)
	}
	done, err := n.beginMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()
	if err := n.addSpareLocked(id); err != nil {
		return err
	}
	s, configured := n.configured(id)
	if !configured || n.isRemoved(string(id)) {
		return fmt.Errorf("host %s is no longer a member", st.Name)
	}
	if !n.raft.AwaitWriters(1, []raft.ServerID{id}, writerTimeout) {
		return n.explainMissingWriters(fmt.Errorf("host %s does not store entries", st.Name))
	}
	if err := n.raft.Await(n.raft.AddVoter(id, s.Address, 0, 0)); err != nil {
		return explainChangeError(err)
	}
	n.log.Info("gave a host a vote", "host", st.Name)
	if h, listed := n.view().Host(string(id)); listed && !h.Durable {
		h.Durable = true
		return n.listHost(ctx, h)
	}
	return nil
}

// minLeadership is how long a host leads before it gives up its own vote. The leader before may have
// handed over in order to leave. It would get the leadership back before it has asked for that.
const minLeadership = 2 * time.Second

// demote takes the vote of a host, if the other live voters are a quorum.
func (n *Node) demote(ctx context.Context, id raft.ServerID) error {
	if string(id) == n.id() { // the next leader takes its vote
		if l, _ := n.leadership.get(); l != nil && time.Since(l.began) >= minLeadership {
			n.transferLeadership()
		}
		return nil
	}
	done, err := n.beginMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()
	if err := n.demoteLocked(id); err != nil {
		return err
	}
	if n.isGone(id) {
		n.log.Warn("removed the vote of a host that is down", "host", n.nameOf(id))
	} else {
		n.log.Info("removed the vote of a host", "host", n.nameOf(id))
	}
	return nil
}

// demoteLocked takes the vote of another host, if it has one. The caller has begun a change of the members.
func (n *Node) demoteLocked(id raft.ServerID) error {
	isAlive := func(voter raft.ServerID) bool {
		return string(voter) == n.id() || n.hostState(string(voter)) == StateAlive
	}
	if err := checkQuorumWithout(id, n.voters(), isAlive); err != nil || !slices.Contains(n.voters(), id) {
		return err
	}
	others := slices.DeleteFunc(n.voters(), func(voter raft.ServerID) bool { return voter == id || string(voter) == n.id() })
	if !n.raft.AwaitWriters((len(others)+1)/2, others, writerTimeout) { // gossip needs seconds, and knows nothing of disks
		return n.explainMissingWriters(fmt.Errorf("%w: too few of the %d remaining voters store entries", replication.ErrQuorum, len(others)+1))
	}
	return explainChangeError(n.raft.Await(n.raft.DemoteVoter(id, 0, 0)))
}

// writerTimeout is the time within which a host must store an entry before the voters change.
const writerTimeout = 2 * time.Second

// explainMissingWriters returns err, unless the end of the leadership is the reason.
func (n *Node) explainMissingWriters(err error) error {
	if n.raft.State() != raft.Leader {
		return replication.ErrNoLeader
	}
	return err
}

// checkQuorumWithout returns an error if the live voters would be no quorum without a host.
func checkQuorumWithout(id raft.ServerID, voters []raft.ServerID, isAlive func(raft.ServerID) bool) error {
	if !slices.Contains(voters, id) {
		return nil
	}
	remaining, alive := len(voters)-1, 0
	for _, voter := range voters {
		if voter != id && isAlive(voter) {
			alive++
		}
	}
	if alive < remaining/2+1 {
		return fmt.Errorf("%w: only %d of the %d remaining voters are alive", replication.ErrQuorum, alive, remaining)
	}
	return nil
}

// removeFromRaft takes a host out of raft's configuration.
func (n *Node) removeFromRaft(ctx context.Context, id raft.ServerID) error {
	done, err := n.beginMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()
	return n.removeFromRaftLocked(id)
}

// removeFromRaftLocked is removeFromRaft for a caller that has begun a change of the members.
func (n *Node) removeFromRaftLocked(id raft.ServerID) error {
	if _, configured := n.configured(id); !configured {
		return nil
	}
	if err := n.raft.Await(n.raft.RemoveServer(id, 0, 0)); err != nil {
		return explainChangeError(err)
	}
	n.log.Info("removed a host from the cluster", "host", id)
	return nil
}

// nameOf returns the name of a host, or its ID if the cluster knows no name.
func (n *Node) nameOf(id raft.ServerID) string {
	if h, listed := n.view().Host(string(id)); listed {
		return h.Name
	}
	return string(id)
}
