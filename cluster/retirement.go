package cluster

import (
	"slices"

	"github.com/lockfs/lockfs/cluster/storage"
)

// retireIfReplaced permanently stops this host if its cluster has been replaced by one that was
// restored from a snapshot. If this host kept running, both clusters would grant the same locks.
//
// It is called when this host dials an address and finds another cluster there. It acts only if the
// address is a member's. Incoming connections and gossip never trigger it. Otherwise anyone who
// restored a snapshot elsewhere could stop the original cluster.
func (n *Node) retireIfReplaced(address, cluster string) {
	if !storage.Replaces(cluster, n.Identity().Cluster) || n.Err() != nil {
		return
	}
	if !slices.Contains(n.roster.book.Others(), address) && !slices.Contains(*n.placement.savedRoots.Load(), address) {
		return
	}

	if err := n.data.UpdateIdentity(func(id *storage.Identity) { id.Left, id.ReplacedBy = true, cluster }); err != nil {
		n.log.Warn("cannot record that this host's cluster was replaced", "err", err)
	}
	n.fail(errNoLongerMember(storage.Identity{ReplacedBy: cluster}))
}
