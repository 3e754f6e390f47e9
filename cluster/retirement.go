package cluster

import (
	"slices"

	"github.com/lockfs/lockfs/cluster/storage"
)

// retireIfReplaced stops this host for good if it has dialed one of its own members, and the answer
// came from a cluster that was restored to replace this one. Both clusters would otherwise grant
// the same locks.
//
// Only the addresses of members count. Whoever restored a snapshot elsewhere cannot retire a
// cluster by calling it, or by appearing in its gossip.
func (n *Node) retireIfReplaced(address, cluster string) {
	if !storage.Replaces(cluster, n.Identity().Cluster) || n.Err() != nil {
		return
	}
	if !slices.Contains(n.roster.book.Others(), address) && !slices.Contains(*n.placement.savedRoots.Load(), address) {
		return
	}

	// Left keeps older versions from starting, too.
	if err := n.data.UpdateIdentity(func(id *storage.Identity) { id.Left, id.ReplacedBy = true, cluster }); err != nil {
		n.log.Warn("cannot record that this host's cluster was replaced", "err", err)
	}
	n.fail(errNoLongerMember(storage.Identity{ReplacedBy: cluster}))
}
