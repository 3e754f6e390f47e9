package cluster

import (
	"cmp"
	"context"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

// A lastRefusal is the reason why an attempt of this host to announce itself has failed, if an
// operator must do something about it.
type lastRefusal struct {
	text string
	time time.Time
}

// refusalLifetime is how long a refusal counts. As long as its cause lasts, the next attempt renews
// it.
const refusalLifetime = requestTimeout + 2*maxAnnouncePause

func (an *announcer) noteRefusal(text string) { an.refusal.Store(&lastRefusal{text, time.Now()}) }

// Refusal returns why other hosts do not admit this one, and what to do. It is empty if no such
// reason is known. Valid after Start.
func (n *Node) Refusal() string {
	if r := n.announcer.refusal.Load(); r != nil && time.Since(r.time) < refusalLifetime {
		return r.text
	}
	return n.roster.joinError()
}

// JoinError returns what is wrong with a host that answers at an address of Config.Join, or at that
// of a member, and what to do. It is empty if nothing is. A host that grants locks may have one:
// two clusters then grant the same locks. Valid after Start.
func (n *Node) JoinError() string { return n.roster.joinError() }

func (r *roster) joinError() string {
	if r.gossip == nil {
		return ""
	}
	return printable(cmp.Or(r.gossip.WrongCluster(), r.gossip.JoinError(), r.describeForeignCaller()))
}

// describeForeignCaller returns a JoinError for a cluster of one host, which may have taken the place of a
// member of another cluster. This host has no address of the other cluster. It learns of that
// cluster only when one of its hosts connects to this host, or tries to join its gossip.
func (r *roster) describeForeignCaller() string {
	text := ""
	if ip := r.gossip.CallerWithOtherKey(); ip != "" {
		text = "the host at " + ip + " looks for its cluster here, with another secret or gossip key; if this host was a member of that " +
			"cluster, both grant the same locks: remove it there with lockfs leave, and run lockfs join --reset here"
	} else if c := r.port.LastForeignCaller(); c != nil && time.Since(c.Time) < foreignCallerLifetime {
		text = "the host at " + c.IP.String() + " runs in another cluster and looks for a member here, so two clusters may grant the same locks; " +
			"after a restore stop all daemons of the old cluster, else remove this host there with lockfs leave, and run lockfs join --reset here"
	}
	if text == "" || r.replica.view().HostCount() != 1 {
		return ""
	}
	return text
}

// confirmCopy reports whether this host is the only member of its cluster, although the host at an
// address has its ID, or follows another leader in a cluster with the same ID.
func (r *roster) confirmCopy(address string) bool {
	members := r.replica.raft.GetConfiguration().Configuration().Servers
	if len(members) != 1 || string(members[0].ID) != r.id() || raftadapter.CheckAddress(address) != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
	defer cancel()
	c, err := r.port.Connect(ctx, address)
	if err != nil {
		return wire.IsRefusal(err, wire.SameHost)
	}
	defer c.Close()
	s, err := clusterpb.NewClusterClient(c).Status(ctx, &clusterpb.StatusRequest{})
	return err == nil && s.Cluster == r.Identity().Cluster && s.LeaderHost != "" && s.LeaderHost != r.id()
}

// foreignCallerLifetime is how long a connection from another cluster counts. It is longer than the
// pause between two attempts of that cluster's leader.
const foreignCallerLifetime = 30 * time.Second

// WrongCluster returns the JoinError if Config.Join leads to another cluster and to no other host
// of this one, else "". This host should not grant locks then. Valid after Start.
func (n *Node) WrongCluster() string {
	if n.roster.gossip == nil {
		return ""
	}
	return printable(n.roster.gossip.WrongCluster())
}

// joinCheckTimeout limits the wait for the hosts of Config.Join, some of which may be down.
const joinCheckTimeout = 4 * time.Second

// AwaitRightCluster waits until the hosts of Config.Join were asked, and then while WrongCluster
// has a reason. Valid after Start.
func (n *Node) AwaitRightCluster(ctx context.Context) error {
	if n.roster.gossip == nil {
		return nil
	}
	select {
	case <-n.roster.gossip.ClusterCheckDone():
	case <-time.After(time.Until(n.startTime.Add(joinCheckTimeout))):
	case <-ctx.Done():
		return ctx.Err()
	}
	for n.WrongCluster() != "" {
		select {
		case <-time.After(reviewPeriod):
		case <-n.failed:
			return n.Err()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
