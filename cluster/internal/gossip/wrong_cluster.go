package gossip

import (
	"slices"
	"sync"
	"sync/atomic"
)

// A host is in the wrong cluster if Config.Join leads to a host of another cluster, and to no other
// host of its own cluster. If Config.Join also leads to a member of its own cluster, the host is in
// the right one. The foreign host is then the one that is misplaced.

// A stranger is a host that answers at a join address, and cannot be joined.
type stranger struct {
	address string
	kind    strangerKind
	text    string // for JoinError
}

type strangerKind uint8

const (
	otherUser strangerKind = iota
	otherKey
	otherCluster
)

// clusterCheck is what the rounds of joins have shown about Config.Join.
type clusterCheck struct {
	stranger atomic.Pointer[stranger] // nil: this host is not known to be in the wrong cluster
	once     sync.Once
	done     chan struct{} // see Checked
}

func (c *clusterCheck) finish() { c.once.Do(func() { close(c.done) }) }

// WrongCluster returns why this host is not in the cluster that Config.Join names, or "". The
// reason stays when the host that showed it is gone, because the other cluster may go on without
// that host.
func (g *Gossip) WrongCluster() string {
	if s := g.check.stranger.Load(); s != nil {
		return s.text
	}
	return ""
}

// Checked returns a channel that is closed once WrongCluster has its first result.
func (g *Gossip) Checked() <-chan struct{} { return g.check.done }

// namesOwnCluster reports whether the resolved addresses of Config.Join agree with this host's
// cluster. known are the addresses of its other members.
func (g *Gossip) namesOwnCluster(named, known []string) bool {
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

// checkCluster updates WrongCluster with the strangers of a round of joins. Another key counts only
// for a host that is alone, because the members of a cluster change their key one after the other.
func (g *Gossip) checkCluster(named, known []string, strangers []stranger) {
	defer g.check.finish()
	was := g.check.stranger.Load()
	hasJoined := was != nil && slices.ContainsFunc(g.Members(), func(m Member) bool { return m.Gossip == was.address })
	if hasJoined {
		g.check.stranger.Store(nil)
	}
	if g.namesOwnCluster(named, known) {
		g.check.stranger.Store(nil)
		return
	}
	for _, s := range strangers {
		if slices.Contains(named, s.address) && (s.kind == otherCluster || s.kind == otherKey && len(known) == 0) {
			g.check.stranger.Store(&s)
			return
		}
	}
}
