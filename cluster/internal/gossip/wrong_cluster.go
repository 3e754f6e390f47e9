package gossip

import (
	"slices"
	"sync"
	"sync/atomic"
)

// A host is in the wrong cluster if Config.Join leads to a member of another cluster, and to no
// other member of its own. If Config.Join also leads to a member of its own cluster, this host is
// in the right place, and the foreign host is the misplaced one.
//
// Machines created from one image may each run a single-host cluster, all with the same IDs. Such a
// clone is also in the wrong cluster if Config.Join leads to another clone. Gossip alone cannot
// prove this, because it also remembers this host's former addresses, so ConfirmCopy verifies it.

// An unjoinableHost is a host that responds at a join address but cannot be joined.
type unjoinableHost struct {
	address string
	kind    unjoinableReason
	text    string // the message for JoinError
}

type unjoinableReason uint8

const (
	otherUser unjoinableReason = iota
	otherKey
	otherCluster
	copiedFrom // this host is a clone of that host, or of a member of its cluster
)

// clusterCheck records whether the hosts in Config.Join belong to the same cluster as this host.
type clusterCheck struct {
	wrongClusterHost atomic.Pointer[unjoinableHost] // nil unless this host is in the wrong cluster
	once             sync.Once
	done             chan struct{} // see ClusterCheckDone
}

func (c *clusterCheck) finish() { c.once.Do(func() { close(c.done) }) }

// WrongCluster returns an explanation if the addresses in Config.Join belong to a cluster other
// than this host's, and "" otherwise. The explanation remains even after the host that revealed the
// problem goes away, because the other cluster may keep running without that host.
func (g *Gossip) WrongCluster() string {
	if s := g.check.wrongClusterHost.Load(); s != nil {
		return s.text
	}
	return ""
}

// IsCopy reports whether this host is known to be a clone of another host. If so, WrongCluster has
// the explanation.
func (g *Gossip) IsCopy() bool {
	s := g.check.wrongClusterHost.Load()
	return s != nil && s.kind == copiedFrom
}

// ClusterCheckDone returns a channel that is closed once WrongCluster has its first result.
func (g *Gossip) ClusterCheckDone() <-chan struct{} { return g.check.done }

// joinPointsAtOwnCluster reports whether Config.Join includes a member of this host's cluster. It
// also returns true if there is nothing to check, for example because this host has no cluster yet.
// The first argument holds the resolved addresses of Config.Join, and the second holds the gossip
// addresses of the other members.
func (g *Gossip) joinPointsAtOwnCluster(named, known []string) bool {
	own := g.self.Load().Cluster
	if own == "" || own == g.config.Cluster || len(g.config.Join) == 0 {
		return true
	}
	for _, m := range g.Hosts() {
		if m.Cluster == own {
			known = append(slices.Clip(known), m.Gossip)
		}
	}
	return slices.ContainsFunc(named, func(address string) bool { return slices.Contains(known, address) })
}

// mayBeCopy reports whether this host might have started from a copy of another host's data
// directory. The symptom is that it is configured to join other hosts, yet is the only member of
// its own cluster.
func (g *Gossip) mayBeCopy() bool {
	if g.ConfirmCopy == nil || g.self.Load().Cluster == "" {
		return false
	}
	return len(g.config.Join) > 0 && len(g.joinAddresses()) == 0
}

// findOriginal looks for the host from which this one was cloned. It returns a host whose response
// proves that this host is a clone, or nil if there is none.
func (g *Gossip) findOriginal() *unjoinableHost {
	if !g.mayBeCopy() {
		return nil
	}
	suspects := slices.DeleteFunc(g.Hosts(), func(m HostDescription) bool { return m.Cluster == "" || m.State != Alive })
	if twin := g.duplicate.Load(); twin != nil {
		suspects = slices.Insert(suspects, 0, *twin)
	}
	for _, m := range suspects[:min(len(suspects), maxSuspects)] {
		if g.ConfirmCopy(m.Address) {
			return &unjoinableHost{m.Gossip, copiedFrom, "this host and the one at " + m.Gossip + " come from copies of one data directory, " +
				"as when machines are made from one image, and each would grant the same locks independently; keep the data " +
				"of one host, and start the others once with --reset"}
		}
	}
	return nil
}

// maxSuspects is the maximum number of hosts that findOriginal contacts to find out whether this
// host is a clone of one of them.
const maxSuspects = 4

// checkCluster updates the result of WrongCluster after a round of join attempts. Its arguments
// are:
//
//   - named: the resolved addresses of Config.Join
//   - known: the gossip addresses of the rest of this host's cluster
//   - strangers: the peers that could not be joined
//
// A peer with a different gossip key may belong to this cluster, because keys are rotated one host
// at a time. A key mismatch therefore counts only if this host is alone in its cluster.
func (g *Gossip) checkCluster(named, known []string, strangers []unjoinableHost) {
	defer g.check.finish()
	if s := g.findOriginal(); s != nil {
		g.check.wrongClusterHost.Store(s)
		g.ratelog.Warn("copy", s.text)
		return
	}

	was := g.check.wrongClusterHost.Load()
	hasJoined := was != nil && slices.ContainsFunc(g.Hosts(), func(m HostDescription) bool { return m.Gossip == was.address })
	if hasJoined {
		g.check.wrongClusterHost.Store(nil)
	}
	wasCopy := was != nil && was.kind == copiedFrom
	if wasCopy && g.mayBeCopy() && !hasJoined {
		return
	}

	if g.joinPointsAtOwnCluster(named, known) {
		g.check.wrongClusterHost.Store(nil)
		return
	}
	isAlone := len(known) == 0
	for _, s := range strangers {
		isInOtherCluster := s.kind == otherCluster || (s.kind == otherKey && isAlone)
		if slices.Contains(named, s.address) && isInOtherCluster {
			g.check.wrongClusterHost.Store(&s)
			return
		}
	}
}
