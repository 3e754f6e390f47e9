package cluster

import (
	"context"
	"errors"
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

// checkReset refuses to reset an intact voter that would rejoin its own cluster, if that cluster may
// have no quorum without it. The data directory must be locked.
func (c Config) checkReset() error {
	if len(c.Join) == 0 {
		return nil
	}
	was := readIntactMember(c.Dir)
	if was == nil || was.InMemory() {
		return nil
	}
	isForOtherCluster := c.ClusterID != "" && c.ClusterID != was.Identity.Cluster
	joinedPeers := countPeers(c.Join, was.Peers)
	if isForOtherCluster || joinedPeers == 0 {
		return nil
	}

	port, err := c.newGuestPort(was.Identity.Cluster)
	if err != nil {
		return err
	}
	defer port.Close()
	hosts, isReplaced := askFormerCluster(port, was)

	const advice = "; start this host without --reset; to reset it anyway, then run lockfs leave on it first, " +
		"or move its data directory away if you are abandoning that cluster"
	switch {
	case hosts != nil && needsVote(port, hosts, was.Identity.Host):
		return &kindError{ErrRefused, "this host has already joined the cluster of --join, which would lose its quorum for good " +
			"if --reset discarded this host's vote" + advice}
	// If --join names other addresses too, such as this host's own, all hosts may be starting afresh.
	case hosts == nil && !isReplaced && joinedPeers == len(c.Join):
		return &kindError{ErrRefused, "this host has already joined the cluster of --join, which does not respond, and may need " +
			"the vote that --reset would discard" + advice}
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

// countPeers returns how many of the join addresses resolve to one of the peers' gossip addresses.
func countPeers(join, peers []string) (count int) {
	ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
	defer cancel()
	for _, address := range join {
		resolved, err := gossip.Resolve(ctx, address)
		mayBePeer := err != nil
		if mayBePeer || slices.ContainsFunc(resolved, func(a string) bool { return slices.Contains(peers, a) }) {
			count++
		}
	}
	return count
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
				_, isStranger[i] = errors.AsType[*wire.RefusedError](err)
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

// needsVote reports whether the host with the given ID is a voter, and the running voters are no
// majority. That host counts as running if this machine is merely a clone of it.
func needsVote(port *wire.Port, hosts *clusterpb.HostsAnswer, id string) bool {
	isVoter := false
	voters, running := 0, 0
	for _, h := range hosts.Hosts {
		if h.Suffrage != clusterpb.Suffrage_VOTER {
			continue
		}
		isVoter = isVoter || h.Host == id
		voters++
		if isRunningAt(context.Background(), port, h.Host, h.Address) {
			running++
		}
	}
	return isVoter && running <= voters/2
}
