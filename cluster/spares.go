package cluster

import (
	"context"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/voterchoice"
)

// A spare is a nonvoter in the Raft configuration. It is a root of the relay tree, and the first
// choice when a voter is needed. Once the format level supports relays, the leader keeps the
// configuration at Config.Voters plus Config.Spares hosts, so neither the leader's work nor the
// cost of an election grows with the cluster.

// rootCount returns the target size of the Raft configuration: the voters plus the spares.
func (c Config) rootCount() int { return c.Voters + max(c.Spares, 0) }

// reviewSpares adds or removes one spare, if necessary. It returns true if it attempted a change,
// in which case another review is needed.
func (v *voteReviewer) reviewSpares(ctx context.Context, hosts []voterchoice.Candidate) (again bool) {
	m := v.membership
	if !m.replica.view().HasRelays() || m.isLeaving.Load() {
		return false
	}

	surplus, next := voterchoice.ChooseSpares(hosts, m.config.rootCount())
	if surplus != "" {
		v.report("cannot move a spare to a relay", m.dismissSpare(ctx, surplus))
		return true
	}

	for _, h := range next {
		err := m.addSpare(ctx, h.ID)
		v.report("cannot make a host a spare yet", err)
		if err == nil || ctx.Err() != nil {
			break
		}
	}
	return len(next) > 0
}

// addSpare adds a host to the Raft configuration as a spare, so that it receives the log from the
// leader instead of a relay. The leader must be able to reach the host.
func (m *membership) addSpare(ctx context.Context, id raft.ServerID) error {
	if _, err := m.roster.fetchStatus(ctx, string(id)); err != nil {
		return err
	}
	done, err := m.startMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()
	return m.addSpareLocked(id)
}

// addSpareLocked adds a member to the Raft configuration as a spare, unless it is already there.
// The caller must have called startMemberChange.
func (m *membership) addSpareLocked(id raft.ServerID) error {
	if _, configured := m.roster.configuredServer(id); configured {
		return nil
	}
	h, listed := m.replica.view().Host(string(id))
	if !listed {
		return fmt.Errorf("host %s is no longer a member", id)
	}
	if err := m.addNonvoter(id, raft.ServerAddress(h.Address)); err != nil {
		return err
	}
	m.log.Info("made a host a spare", "host", h.Name)
	return nil
}

// dismissSpare removes a spare from the Raft configuration. The host remains a member, and follows
// a relay instead.
func (m *membership) dismissSpare(ctx context.Context, id raft.ServerID) error {
	done, err := m.startMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()

	if s, configured := m.roster.configuredServer(id); !configured || s.Suffrage == raft.Voter ||
		!m.roster.mayBeRelayed(string(id)) {
		return nil
	}
	if err := m.replica.raft.Await(m.replica.raft.RemoveServer(id, 0, 0)); err != nil {
		return explainChangeError(err)
	}

	// Raft may never tell the host about the change, so cancel its stream. Its attempt to reconnect
	// is refused, which makes it announce itself and learn that it needs a relay.
	m.forwardStreams.cancel(string(id))
	m.log.Info("a host is no longer a spare, and follows a relay", "host", m.roster.nameOf(id))
	return nil
}
