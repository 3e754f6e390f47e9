package cluster

import (
	"cmp"
	"context"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

// A lastRefusal records why this host's latest admission request failed, if the cause needs an
// operator's attention.
type lastRefusal struct {
	text string
	time time.Time
}

// refusalLifetime is how long Node.Refusal keeps reporting why an admission request failed. If the
// cause persists, the next request fails for the same reason within this time.
const refusalLifetime = requestTimeout + 2*maxAnnouncePause

func (an *announcer) noteRefusal(text string) { an.refusal.Store(&lastRefusal{text, time.Now()}) }

// Refusal returns a message that explains why the cluster does not admit this host, and what to do.
// It is empty if no reason is known. It must not be called before Start.
func (n *Node) Refusal() string {
	if r := n.announcer.refusal.Load(); r != nil && time.Since(r.time) < refusalLifetime {
		return r.text
	}
	return n.roster.joinError()
}

// JoinError explains why a peer cannot be joined although it responds, and what to do about it. It
// considers the addresses in Config.Join and those of the members, and returns "" if there is no
// such problem. If it returns a message while this host grants locks, two clusters may be granting
// the same locks. It must not be called before Start.
func (n *Node) JoinError() string { return n.roster.joinError() }

func (r *roster) joinError() string {
	if r.gossip == nil {
		return ""
	}
	return printable(cmp.Or(r.gossip.WrongCluster(), r.gossip.JoinError(), r.describeForeignCaller()))
}

// describeForeignCaller returns the text for JoinError if this host runs a single-host cluster, but
// another cluster expects one of its own members at this address. This host knows no address of the
// other cluster. It finds out only when a host of that cluster connects to it or tries to join its
// gossip pool.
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

// confirmCopy contacts the peer at the given address, and reports whether the response proves that
// this host is a clone. It applies only if this host is its cluster's only member. The proof is
// that the peer has the same host ID, or that it has the same cluster ID but a different leader.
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

// foreignCallerLifetime is how long JoinError keeps reporting a connection attempt from another
// cluster. It is longer than the interval at which that cluster's leader retries.
const foreignCallerLifetime = 30 * time.Second

// WrongCluster returns an explanation if the addresses in Config.Join include a member of another
// cluster, but no other member of this host's cluster. Otherwise it returns "". A host in the wrong
// cluster should not grant locks. WrongCluster must not be called before Start.
func (n *Node) WrongCluster() string {
	if n.roster.gossip == nil {
		return ""
	}
	return printable(n.roster.gossip.WrongCluster())
}

// joinCheckTimeout limits the wait for the hosts of Config.Join, some of which may be down.
const joinCheckTimeout = 4 * time.Second

// AwaitRightCluster blocks for as long as WrongCluster reports a problem. It first waits until the
// hosts in Config.Join have been checked, or until joinCheckTimeout has passed since startup. It
// must not be called before Start.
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
