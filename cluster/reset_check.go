package cluster

import (
	"context"
	"slices"
	"sync"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
)

// A reset discards the host's vote. If the cluster needs that vote for a quorum, it can neither
// admit the new host nor remove the old one, so it stays down for good. This typically happens when
// someone repeats the command with which a second host first joined.

// checkReset refuses to reset an intact voter that would rejoin its own cluster, unless that cluster
// has removed it. The data directory must be locked.
func (c Config) checkReset() error {
	if len(c.Join) == 0 {
		return nil
	}
	was := readIntactMember(c.Dir)
	if was == nil || was.InMemory() {
		return nil
	}
	isForOtherCluster := c.ClusterID != "" && c.ClusterID != was.Identity.Cluster
	if isForOtherCluster || !mayNamePeer(c.Join, was.Peers) {
		return nil
	}

	port, err := c.newGuestPort(was.Identity.Cluster)
	if err != nil {
		return err
	}
	defer port.Close()
	hosts, isReplaced := askFormerCluster(port, was)

	const advice = "; start this host without --reset; if it must become a new host, remove it with lockfs leave first, " +
		"or move its data directory away if you are abandoning that cluster"
	switch {
	case isStoppedVoter(port, hosts, was.Identity.Host):
		return &kindError{ErrRefused, "this host is already a voter in the cluster of --join, which may need " +
			"the vote that --reset would discard" + advice}
	case hosts == nil && !isReplaced:
		return &kindError{ErrRefused, "this host has already joined the cluster of --join, which cannot be reached with these settings, " +
			"and may need the vote that --reset would discard" + advice}
	}
	return nil
}

// readIntactMember returns the contents of a data directory, or nil unless its host can start as a
// member of a cluster that has other hosts.
func readIntactMember(dir string) *storage.Contents {
	was, err := storage.Verify(dir)
	if err != nil || checkNotDiverged(dir) != nil || was.Identity.Stage() != storage.Member || len(was.Roots) == 0 {
		return nil
	}
	return was
}

// mayNamePeer reports whether a join address resolves to one of the peers' gossip addresses, or does
// not resolve at all.
func mayNamePeer(join, peers []string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
	defer cancel()
	for _, address := range join {
		resolved, err := gossip.Resolve(ctx, address)
		if err != nil || slices.ContainsFunc(resolved, func(a string) bool { return slices.Contains(peers, a) }) {
			return true
		}
	}
	return false
}

// askFormerCluster returns the newest list of hosts that any of the stored voters and spares has, or
// nil if none responds. It also reports whether a host outside that cluster has replaced one of them.
func askFormerCluster(port *wire.Port, was *storage.Contents) (newest *clusterpb.HostsAnswer, isReplaced bool) {
	ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
	defer cancel()
	answers := make([]*clusterpb.HostsAnswer, len(was.Roots))
	isStranger := make([]bool, len(was.Roots))
	var calls sync.WaitGroup
	for i, address := range was.Roots {
		calls.Go(func() {
			c, err := port.Connect(ctx, address)
			if err != nil {
				isStranger[i] = wire.IsRefusal(err, wire.OtherCluster)
				return
			}
			defer c.Close()
			isStranger[i] = c.Peer().Cluster != was.Identity.Cluster
			answers[i], _ = clusterpb.NewClusterClient(c).Hosts(ctx, &clusterpb.HostsRequest{}) // nil after an error
		})
	}
	calls.Wait()

	for _, a := range answers {
		if a != nil && a.Index >= newest.GetIndex() {
			newest = a
		}
	}
	return newest, slices.Contains(isStranger, true)
}

// isStoppedVoter reports whether the host with the given ID is a voter that is not running. If it is
// running, this machine is merely a clone of it.
func isStoppedVoter(port *wire.Port, hosts *clusterpb.HostsAnswer, id string) bool {
	for _, h := range hosts.GetHosts() {
		if h.Host == id && h.Suffrage == clusterpb.Suffrage_VOTER {
			return !isRunningAt(context.Background(), port, h.Host, h.Address)
		}
	}
	return false
}
