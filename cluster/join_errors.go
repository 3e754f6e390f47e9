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

// refusalLifetime is how long Node.Refusal keeps reporting why an admission request failed. It is
// long enough for the next request to fail too, so a lasting problem is reported without a gap.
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

// JoinError describes a peer that responds but cannot be joined, and suggests a fix. It returns ""
// if there is no such peer at an address in Config.Join or at a member's address. JoinError must
// not be called before Start.
//
// The peer may belong to a separate cluster. If this host is granting locks, the two clusters may
// then be granting the same ones.
func (n *Node) JoinError() string { return n.roster.joinError() }

func (r *roster) joinError() string {
	if r.gossip == nil {
		return ""
	}
	return printable(cmp.Or(r.gossip.WrongCluster(), r.gossip.JoinError(), r.describeForeignCaller()))
}

// describeForeignCaller returns a warning for JoinError if another cluster is looking for one of
// its members at this host's address. It returns "" otherwise, or if this host is not alone in its
// own cluster.
//
// This host has no address for the other cluster, so it can detect the problem only from incoming
// connections and gossip.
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

// confirmCopy asks a peer whether this host runs on a copy of another host's data directory. It
// returns false unless this host is its cluster's only member.
//
// A sole member is necessarily the leader. The directory must therefore have been copied if the
// peer names a different leader for the same cluster ID, or if the peer has this host's ID.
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
	if err != nil || s.Cluster != r.Identity().Cluster {
		return false
	}
	return s.LeaderHost != "" && s.LeaderHost != r.id()
}

// foreignCallerLifetime is how long JoinError keeps reporting a connection attempt from another
// cluster. It is longer than the interval at which that cluster's leader retries.
const foreignCallerLifetime = 30 * time.Second

// WrongCluster returns an explanation if this host seems to be in the wrong cluster, and ""
// otherwise. Such a host should not grant locks. WrongCluster must not be called before Start.
//
// The symptom is that Config.Join lists a host of another cluster, and no peer from this one.
func (n *Node) WrongCluster() string {
	if n.roster.gossip == nil {
		return ""
	}
	return printable(n.roster.gossip.WrongCluster())
}

// joinCheckTimeout limits the wait for the hosts of Config.Join, some of which may be down.
const joinCheckTimeout = 4 * time.Second

// AwaitRightCluster blocks while this host appears to be in the wrong cluster (see WrongCluster),
// or its new cluster may be a second one (see Probation). It must not be called before Start.
//
// At startup, it first waits for gossip to check the hosts in Config.Join. That wait ends no later
// than joinCheckTimeout after the node started.
func (n *Node) AwaitRightCluster(ctx context.Context) error {
	if err := n.probation.await(ctx); err != nil {
		return err
	}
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
