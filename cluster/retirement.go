package cluster

import (
	"slices"

	"github.com/lockfs/lockfs/cluster/storage"
)

// retireIfReplaced permanently stops this host if its cluster has been replaced by one that was
// restored from a snapshot. It is called when dialing a member's address reaches another cluster.
// If this host kept running, both clusters would grant the same locks.
//
// Only members' addresses count, so someone who restores a snapshot elsewhere cannot retire a
// cluster by connecting to it or by appearing in its gossip.
func (n *Node) retireIfReplaced(address, cluster string) {
	if !storage.Replaces(cluster, n.Identity().Cluster) || n.Err() != nil {
		return
	}
	if !slices.Contains(n.roster.book.Others(), address) && !slices.Contains(*n.placement.savedRoots.Load(), address) {
		return
	}

	// Setting Left prevents older versions, which ignore ReplacedBy, from starting too.
	if err := n.data.UpdateIdentity(func(id *storage.Identity) { id.Left, id.ReplacedBy = true, cluster }); err != nil {
		n.log.Warn("cannot record that this host's cluster was replaced", "err", err)
	}
	n.fail(errNoLongerMember(storage.Identity{ReplacedBy: cluster}))
}
