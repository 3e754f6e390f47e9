package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
)

// A host retires, which is to stop for good, when it learns that a restored cluster has replaced
// its own (see storage.Replaces). If it kept running, both clusters would grant the same locks. It
// learns that in one of two ways:
//
//   - It finds the new cluster at the address of one of its members.
//   - The new cluster calls it for Raft. That cluster does so only after its probation, so a restore
//     elsewhere never stops a cluster that it has been able to reach all along.
//
// Gossip and RPCs retire nobody, because they also go to addresses that an operator has merely typed.

// retireIfReplaced is called when this host dials an address and finds another cluster there.
func (n *Node) retireIfReplaced(address, cluster string) {
	if storage.Replaces(cluster, n.Identity().Cluster) && n.isOrWasMemberAddress(address) {
		n.retire(cluster)
	}
}

func (n *Node) isOrWasMemberAddress(address string) bool {
	if replaced := n.Identity().ReplacedCluster; replaced != nil && slices.Contains(replaced.Addresses, address) {
		return true
	}
	return slices.Contains(n.roster.book.Others(), address) || slices.Contains(*n.placement.savedRoots.Load(), address)
}

// handleForeignRaftCaller is called when a host of another cluster calls this one for Raft. A host
// does that only to its members, and to the hosts that it replaces.
func (n *Node) handleForeignRaftCaller(caller wire.ForeignCaller) {
	if storage.Replaces(caller.Cluster, n.Identity().Cluster) {
		n.retire(caller.Cluster)
		return
	}
	n.probation.noteCaller(caller)
	n.probation.stopIfClaimed(caller.IP)
}

func (n *Node) retire(successor string) {
	if n.Err() != nil {
		return
	}
	if err := n.data.UpdateIdentity(func(id *storage.Identity) { id.Left, id.ReplacedBy = true, successor }); err != nil {
		n.log.Warn("cannot record that this host's cluster was replaced", "err", err)
	}
	n.fail(errNoLongerMember(storage.Identity{ReplacedBy: successor}))
}

// replacedHostsPause is the delay between two searches for hosts of the replaced cluster.
const replacedHostsPause = time.Second

// retireReturningHosts is the goroutine with which a restored host, after its probation, watches the
// addresses of the hosts that it has replaced. It has to poll, because a host that returns does not
// know this one's address. It ends once all those addresses belong to this cluster.
func (n *Node) retireReturningHosts() {
	select {
	case <-n.probation.passed:
	case <-n.stop:
		return
	}

	for {
		replaced := n.Identity().ReplacedCluster
		if replaced == nil {
			return
		}
		if err := n.callReplacedHosts(*replaced); err != nil {
			n.rateLog.Warn("replaced hosts", "cannot look for hosts of the cluster that this one has replaced", "err", err)
		}
		if !n.probation.sleep(replacedHostsPause) {
			return
		}
	}
}

// callReplacedHosts introduces this cluster to each related one at the given addresses, so that the
// older of the two retires. It forgets the addresses at which it finds this cluster.
func (n *Node) callReplacedHosts(replaced storage.FormerCluster) error {
	daemons, err := n.config.findDaemons(n.stop, replaced.Addresses)
	if err != nil {
		return err
	}

	own := n.Identity().Cluster
	remaining := slices.Clone(replaced.Addresses)
	for _, d := range daemons {
		if d.cluster == own {
			remaining = slices.DeleteFunc(remaining, func(address string) bool { return address == d.address })
		} else if storage.AreRelated(d.cluster, own) {
			n.rateLog.Warn("replaced "+d.address, "a host of another cluster with the same origin is running, and may grant the same locks; "+
				"if it does not retire, stop it as in step 1 of lockfs help recovery restore", "address", d.address, "cluster", d.cluster)
			// The handshake tells both sides all that they need, and ends in a refusal.
			if conn, err := n.roster.port.Dial(context.Background(), d.address, wire.Raft); err == nil {
				_ = conn.Close()
			}
		}
	}

	if len(remaining) == len(replaced.Addresses) {
		return nil
	}
	replaced.Addresses = remaining
	return n.data.UpdateIdentity(func(id *storage.Identity) {
		id.ReplacedCluster = &replaced
		if len(remaining) == 0 {
			id.ReplacedCluster = nil
		}
	})
}
