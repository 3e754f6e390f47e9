package cluster

import (
	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// admitRequest builds the request that this host sends to the leader to join the cluster, or to
// update its name and addresses.
func (r *roster) admitRequest() *clusterpb.AdmitRequest {
	id := r.Identity()
	req := &clusterpb.AdmitRequest{
		Host: id.Host, Name: id.Name, Address: r.book.Own, Durable: r.data.IsLogOnDisk(),
		CanBeDurable: true, Version: r.config.Version, Commands: state.FirstLevel,
		Reads: state.NewestLevel, Cluster: id.Cluster, IsRestarted: !r.isReloaded && !r.wasAnnounced(),
		Transient: r.config.Transient, WasTransient: id.Transient,
	}
	if r.gossip != nil {
		req.Gossip = r.gossip.Addr()
	}
	return req
}

// ownDescription returns the description of this host that gossip publishes. It omits the cluster
// ID while the cluster is still being created, because no host could join it yet.
func (r *roster) ownDescription() gossip.HostDescription {
	id := r.Identity()
	m := gossip.HostDescription{
		ID: id.Host, Name: id.Name, Address: r.book.Own, Version: r.config.Version,
		MaxFormatLevel: state.NewestLevel, Durable: r.data.IsLogOnDisk(), DiskFull: r.space.full.Load(),
		Vote: string(r.config.Vote), Zone: r.config.Zone, Fence: r.ownFence(),
		Witness: r.config.Witness, DiskSlow: r.data.IsSlow(),
	}
	if id.Stage() == storage.Member {
		m.Cluster = id.Cluster
	}
	return m
}

// updateGossip publishes this host's current details by gossip, such as its address, version and
// whether its disk is full or slow. It does so in the background, because publishing can take a
// second.
func (r *roster) updateGossip() {
	if r.gossip == nil {
		return
	}
	r.goroutines.Go(func() {
		if err := r.gossip.UpdateSelf(r.ownDescription()); err != nil {
			r.log.Debug("cannot announce a change to this host by gossip", "err", err)
		}
	})
}

func (h *localHost) ownFence() string {
	if h.config.Fence == nil {
		return ""
	}
	return h.config.Fence()
}

// AnnounceFence tells the other hosts that the result of Config.Fence has changed. It must not be
// called before Start.
func (n *Node) AnnounceFence() { n.roster.updateGossip() }
