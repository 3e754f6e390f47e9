package gossip

import (
	"slices"
	"sync"
	"sync/atomic"
)

// A host is in the wrong cluster if Config.Join leads to a host of another cluster, and to no other
// host of its own cluster. If Config.Join also leads to a member of its own cluster, the host is in
// the right one. The foreign host is then the one that is misplaced.
//
// Machines that were made from one image may each have a cluster of one host, all with the same
// IDs. Such a copy is in the wrong cluster too if Config.Join leads to another one. Gossip only
// raises that suspicion, since it also has the former addresses of this host.

// A stranger is a host that answers at a join address, and cannot be joined.
type unjoinableHost struct {
	address string
	kind    unjoinableReason
	text    string // for JoinError
}

type unjoinableReason uint8

const (
	otherUser unjoinableReason = iota
	otherKey
	otherCluster
	copiedFrom // this host is a copy of it, or of a host of its cluster
)

// clusterCheck is what the rounds of joins have shown about Config.Join.
type clusterCheck struct {
	wrongClusterHost atomic.Pointer[unjoinableHost] // nil: this host is not known to be in the wrong cluster
	once             sync.Once
	done             chan struct{} // see Checked
}

func (c *clusterCheck) finish() { c.once.Do(func() { close(c.done) }) }

// WrongCluster returns why this host is not in the cluster that Config.Join names, or "". The
// reason stays when the host that showed it is gone, because the other cluster may go on without
// that host.
func (g *Gossip) WrongCluster() string {
	if s := g.check.wrongClusterHost.Load(); s != nil {
		return s.text
	}
	return ""
}

// IsCopy reports whether WrongCluster says that this host is a copy of another one.
func (g *Gossip) IsCopy() bool {
	s := g.check.wrongClusterHost.Load()
	return s != nil && s.kind == copiedFrom
}

// ClusterCheckDone returns a channel that is closed once WrongCluster has its first result.
func (g *Gossip) ClusterCheckDone() <-chan struct{} { return g.check.done }

// joinPointsAtOwnCluster reports whether the resolved addresses of Config.Join agree with this host's
// cluster. known are the addresses of its other members.
func (g *Gossip) joinPointsAtOwnCluster(named, known []string) bool {
	own := g.self.Load().Cluster
	if own == "" || own == g.config.Cluster || len(g.config.Join) == 0 {
		return true
	}
	for _, m := range g.Members() {
		if m.Cluster == own {
			known = append(slices.Clip(known), m.Gossip)
		}
	}
	return slices.ContainsFunc(named, func(address string) bool { return slices.Contains(known, address) })
}

// mayBeCopy reports whether this host has a cluster without other members, and looks for others.
func (g *Gossip) mayBeCopy() bool {
	return g.ConfirmCopy != nil && g.self.Load().Cluster != "" && len(g.config.Join) > 0 && len(g.joinAddresses()) == 0
}

// findOriginal returns a host that proves this one to be a copy, or nil.
func (g *Gossip) findOriginal() *unjoinableHost {
	if !g.mayBeCopy() {
		return nil
	}
	suspects := slices.DeleteFunc(g.Members(), func(m Member) bool { return m.Cluster == "" || m.State != Alive })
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

// maxSuspects is how many hosts findOriginal calls at most.
const maxSuspects = 4

// checkCluster updates WrongCluster with the strangers of a round of joins. Another key counts only
// for a host that is alone, because the members of a cluster change their key one after the other.
func (g *Gossip) checkCluster(named, known []string, strangers []unjoinableHost) {
	defer g.check.finish()
	if s := g.findOriginal(); s != nil {
		g.check.wrongClusterHost.Store(s)
		g.ratelog.Warn("copy", s.text)
		return
	}
	was := g.check.wrongClusterHost.Load()
	hasJoined := was != nil && slices.ContainsFunc(g.Members(), func(m Member) bool { return m.Gossip == was.address })
	if hasJoined {
		g.check.wrongClusterHost.Store(nil)
	}
	if was != nil && was.kind == copiedFrom && g.mayBeCopy() && !hasJoined {
		return
	}
	if g.joinPointsAtOwnCluster(named, known) {
		g.check.wrongClusterHost.Store(nil)
		return
	}
	for _, s := range strangers {
		if slices.Contains(named, s.address) && (s.kind == otherCluster || s.kind == otherKey && len(known) == 0) {
			g.check.wrongClusterHost.Store(&s)
			return
		}
	}
}
