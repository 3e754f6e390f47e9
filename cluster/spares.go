package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

// A spare is a host in raft's configuration that has no vote. It is a root of the tree of relays,
// and the first choice for a free vote. Once the format level has relays, the leader keeps the
// configuration at Config.Voters and Config.Spares hosts. So its work, and that of an election,
// does not grow with the cluster.

// rootCount returns how many hosts should be in raft's configuration.
func (c Config) rootCount() int { return c.Voters + max(c.Spares, 0) }

// chooseSpares decides on the next change of the spares. If raft's configuration has too many
// hosts, it returns the spare that should leave it. Otherwise it may return relayed hosts, the best
// one first, of which one should become a spare. A spare that is gone or must never vote is
// replaced if there is a better host. The better host is added first, and a later call returns the
// surplus spare.
func chooseSpares(hosts []memberInfo, rootCount int) (surplus raft.ServerID, next []memberInfo) {
	countZones(hosts)
	var worst memberInfo
	roots, isReplaceable := 0, false
	for _, h := range hosts {
		if h.isRelayed {
			if h.isAlive {
				next = append(next, h)
			}
			continue
		}
		roots++
		if !h.isVoter && (worst.id == "" || isWorse(h, worst)) {
			worst = h
		}
		isReplaceable = isReplaceable || !h.isVoter && h.isGone
	}
	if roots > rootCount {
		return worst.id, nil
	}
	slices.SortStableFunc(next, compareVoterFitness)
	switch {
	case roots < rootCount, isReplaceable:
		return "", next
	case worst.isAlive && worst.preference == VoteNever:
		return "", slices.DeleteFunc(next, func(h memberInfo) bool { return h.preference == VoteNever })
	}
	return "", nil
}

// reviewSpares makes the next change of the spares, if one is due. It reports whether one was.
func (v *voteReviewer) reviewSpares(ctx context.Context, hosts []memberInfo) (again bool) {
	m := v.membership
	if !m.replica.view().HasRelays() || m.isLeaving.Load() {
		return false
	}
	surplus, next := chooseSpares(hosts, m.config.rootCount())
	if surplus != "" {
		v.report("cannot let a spare follow a relay", m.dismissSpare(ctx, surplus))
		return true
	}
	for _, h := range next {
		err := m.addSpare(ctx, h.id)
		v.report("cannot make a host a spare yet", err)
		if err == nil || ctx.Err() != nil {
			break
		}
	}
	return len(next) > 0
}

// addSpare takes a relayed host into raft's configuration, if the leader can reach it.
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

// addSpareLocked is addSpare for a caller that has begun a change of the members. It does nothing
// for a host in the configuration.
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

// dismissSpare takes a spare out of raft's configuration. It stays a member of the cluster.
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
	// raft may not tell the host of the change. Its next link is refused, so it announces itself
	// and learns of it.
	m.forwardStreams.cancel(string(id))
	m.log.Info("a host is no longer a spare, and follows a relay", "host", m.roster.nameOf(id))
	return nil
}
