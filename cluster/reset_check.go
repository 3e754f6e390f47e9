package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
)

// A reset discards the host's vote. If the cluster needs that vote for a quorum, it can neither
// admit the new host nor remove the old one, so it stays down for good. This typically happens when
// someone repeats the command with which a second host first joined.
//
// A cluster that is down may instead be starting afresh, with a reset on every host. The first host
// cannot know that, so it goes ahead if the other voters have a quorum without it.

// checkReset refuses to reset an intact voter that would rejoin its own cluster, unless that cluster
// has removed it, or is down and can do without its vote. The data directory must be locked.
func (c Config) checkReset() error {
	if !c.awaitsCluster() {
		return c.checkResetLeavesNoCluster()
	}
	if len(c.Join) == 0 {
		return nil
	}
	was := readIntactMember(c.Dir)
	if was == nil || was.InMemory() {
		return nil
	}
	isForOtherCluster := c.ClusterID != "" && c.ClusterID != was.Identity.Cluster
	if isForOtherCluster || !c.mayNamePeer(was.Peers) {
		return nil
	}

	port, err := c.newGuestPort(was.Identity.Cluster)
	if err != nil {
		return err
	}
	defer port.Close()
	former := askFormerCluster(port, was)
	isUnreachable := former.hosts == nil && !former.isReplaced

	const advice = "; start this host without --reset; if it must become a new host, remove it with lockfs leave first, " +
		"or move its data directory away if you are abandoning that cluster"
	switch {
	case isStoppedVoter(port, former.hosts, was.Identity.Host):
		return &kindError{ErrRefused, "this host is already a voter in the cluster of --join, which may need " +
			"the vote that --reset would discard" + advice}
	case isUnreachable && (former.isRefusing || needsVote(was)):
		return &kindError{ErrRefused, "this host has already joined the cluster of --join, which cannot be reached with these settings, " +
			"and may need the vote that --reset would discard" + advice}
	}
	return nil
}

// checkResetLeavesNoCluster refuses to create a cluster on a host that has shared one with others.
// Asking them would prove nothing, because they may merely be stopped or partitioned.
func (c Config) checkResetLeavesNoCluster() error {
	if c.AllowSecondCluster {
		return nil
	}
	id, others := storage.ReadMembership(c.Dir)
	if len(others) == 0 {
		return c.checkNotClaimed(&id)
	}
	return &kindError{ErrRefused, fmt.Sprintf("without --join, --reset would create a second cluster, which grants the same locks as the one that "+
		"this host has shared with %s; to return to that cluster, add --join with one of its hosts, or run lockfs join --reset; "+
		"if this host is meant to be a cluster of its own, add --%s", printable(strings.Join(others, ", ")), AllowSecondClusterFlag)}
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
func (c Config) mayNamePeer(peers []string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
	defer cancel()
	for _, address := range c.Join {
		resolved, err := gossip.Resolve(ctx, c.resolver, address)
		if err != nil || slices.ContainsFunc(resolved, func(a string) bool { return slices.Contains(peers, a) }) {
			return true
		}
	}
	return false
}

// needsVote reports whether the other voters, as the data directory knows them, have no majority
// without this host.
func needsVote(was *storage.Contents) bool {
	voters := was.Voters()
	others := len(voters) - 1
	return slices.Contains(voters, raft.ServerID(was.Identity.Host)) && others <= len(voters)/2
}

// formerCluster is what responds at the stored addresses of a cluster's voters and spares.
type formerCluster struct {
	hosts      *clusterpb.HostsAnswer // the newest list that any of them has; nil if none has answered
	isReplaced bool                   // a host outside that cluster has one of the addresses
	isRefusing bool                   // a host is running, but does not accept this host's credentials
}

func askFormerCluster(port *wire.Port, was *storage.Contents) formerCluster {
	ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
	defer cancel()
	answers := make([]formerCluster, len(was.Roots))
	var calls sync.WaitGroup
	for i, address := range was.Roots {
		calls.Go(func() { answers[i] = askFormerPeer(ctx, port, address, was.Identity.Cluster) })
	}
	calls.Wait()

	var all formerCluster
	for _, a := range answers {
		if a.hosts != nil && a.hosts.Index >= all.hosts.GetIndex() {
			all.hosts = a.hosts
		}
		all.isReplaced = all.isReplaced || a.isReplaced
		all.isRefusing = all.isRefusing || a.isRefusing
	}
	return all
}

func askFormerPeer(ctx context.Context, port *wire.Port, address, cluster string) formerCluster {
	c, err := port.Connect(ctx, address)
	if refused, ok := errors.AsType[*wire.RefusedError](err); ok {
		return formerCluster{
			isReplaced: refused.Code == wire.OtherCluster,
			isRefusing: slices.Contains([]wire.Code{wire.Certificate, wire.NeedTLS, wire.NoTLS, wire.OtherUser}, refused.Code),
		}
	}
	if err != nil {
		return formerCluster{}
	}
	defer c.Close()
	hosts, _ := clusterpb.NewClusterClient(c).Hosts(ctx, &clusterpb.HostsRequest{}) // nil after an error
	return formerCluster{hosts: hosts, isReplaced: c.Peer().Cluster != cluster}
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
