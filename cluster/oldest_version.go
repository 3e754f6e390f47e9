package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// This version runs next to the previous release, but not next to older ones. Whichever daemon
// comes second is refused, so that the one that is running keeps its locks:
//
//	a new host of this version       before it asks for admission   CheckJoin, the announcer
//	a member that starts with it     before it opens a session      Node.CheckMemberVersions
//	a member that reloads into it    before the handover            CheckReload
//	an old host that starts          by a leader of this version    membership.checkVersion
//
// The host list still has the old versions of a cluster that was stopped as a whole, and such a
// cluster must start. So only running daemons count, except in a rolling upgrade.

// oldestMinorVersion is the N of 0.N, the oldest version that may run next to this one.
const oldestMinorVersion = 13

// OldestVersion is the oldest version that may share a cluster or a reload with this one.
var OldestVersion = fmt.Sprint("0.", oldestMinorVersion)

// IsTooOld reports whether a version of lockfs, such as "0.12.0", precedes OldestVersion.
func IsTooOld(version string) bool { return isBefore(version, oldestMinorVersion) }

// isBefore reports whether a version of lockfs precedes 0.N, where N is minorVersion.
func isBefore(version string, minorVersion int) bool {
	var minor int
	_, err := fmt.Sscanf(version, "0.%d", &minor)
	return err == nil && minor < minorVersion
}

// CheckMemberVersions returns an error if another member is running a version before
// OldestVersion. Call it once this host is ready, so that it has the current host list.
func (n *Node) CheckMemberVersions(ctx context.Context) error {
	check := func() error {
		return checkRunningVersions(ctx, n.roster.port, slices.Collect(n.replica.view().Hosts()))
	}
	if check() == nil {
		return nil
	}

	// The old daemon may be starting too. The leader then refuses it, and only one of us must stop.
	select {
	case <-time.After(2 * maxAnnouncePause):
	case <-ctx.Done():
		return ctx.Err()
	}
	return check()
}

// checkGossipedVersions is like CheckMemberVersions for a new host, which has no host list yet.
func (r *roster) checkGossipedVersions(ctx context.Context, cluster string) error {
	var hosts []state.Host
	for _, m := range r.otherHosts() {
		if m.Cluster == cluster && m.State == gossip.Alive {
			hosts = append(hosts, state.Host{ID: m.ID, Name: m.Name, Address: m.Address, Version: m.Version})
		}
	}
	return checkRunningVersions(ctx, r.port, hosts)
}

// checkVersionsForReload is like CheckMemberVersions for the daemon that replaces a running one. If
// that is an upgrade, a stopped member counts too: a leader of the previous release would let it
// return next to this version.
func (c Config) checkVersionsForReload(ctx context.Context, port *wire.Port, running RunningHost, view *state.View) error {
	var listedOld []state.Host
	for h := range view.Hosts() {
		if h.ID != running.ID && IsTooOld(h.Version) {
			listedOld = append(listedOld, h)
		}
	}
	if running.Version == c.Version {
		return checkRunningVersions(ctx, port, listedOld)
	}
	return oldHostsError(listedOld)
}

func checkRunningVersions(ctx context.Context, port *wire.Port, hosts []state.Host) error {
	return oldHostsError(findRunningOldHosts(ctx, port, hosts))
}

// findRunningOldHosts asks the hosts that are listed with too old a version, and returns those that
// confirm it. It contacts nobody if there are none.
func findRunningOldHosts(ctx context.Context, port *wire.Port, hosts []state.Host) (old []state.Host) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()

	var requests sync.WaitGroup
	versions := make([]string, len(hosts))
	for i, h := range hosts {
		if IsTooOld(h.Version) {
			requests.Go(func() { versions[i] = fetchVersion(ctx, port, h) })
		}
	}
	requests.Wait()

	for i, h := range hosts {
		if IsTooOld(versions[i]) {
			old = append(old, h)
		}
	}
	return old
}

// fetchVersion returns the version that a host is running, or "" if it does not respond.
func fetchVersion(ctx context.Context, port *wire.Port, h state.Host) string {
	c, err := port.ConnectHost(ctx, h.ID, h.Address)
	if err != nil {
		return ""
	}
	defer c.Close()
	status, _ := clusterpb.NewClusterClient(c).Status(ctx, &clusterpb.StatusRequest{})
	return status.GetVersion()
}

// oldHostsError returns the refusal to run next to the given hosts, or nil if there are none.
func oldHostsError(hosts []state.Host) error {
	if len(hosts) == 0 {
		return nil
	}
	var names []string
	for _, h := range hosts {
		names = append(names, printable(fmt.Sprintf("%s (%s)", h.Name, h.Version)))
	}
	slices.Sort(names)
	return &kindError{ErrRefused, fmt.Sprintf("the cluster has hosts that are too old to run next to this version: %s; "+
		"upgrade to %s first, on every host including this one, or remove a host that is gone with lockfs leave; "+
		"see lockfs help upgrading", listHosts(names), OldestVersion)}
}

// checkVersion returns an error if the requesting host's version is too old for this leader, or for
// the cluster's format level.
func (m *membership) checkVersion(req *clusterpb.AdmitRequest) *clusterpb.Error {
	view := m.replica.view()
	// A leader of the previous release may have admitted an old host. Refusing it when it announces
	// itself again would stop it, and end its locks.
	isServing := !req.IsRestarted && m.roster.hasSession(req.Host)

	switch {
	case IsTooOld(req.Version) && !isServing:
		return refusal(clusterpb.ErrorKind_VERSION, "its version of lockfs (%s) is too old to run next to the cluster's (%s); "+
			"upgrade to %s first, or install the cluster's version", req.Version, m.config.Version, OldestVersion)
	case req.Reads < view.Level():
		return refusal(clusterpb.ErrorKind_VERSION, "its version of lockfs (%s) reads format level %d only, and the cluster has level %d: "+
			"install the cluster's version (%s) on it", req.Version, req.Reads, view.Level(), m.config.Version)
	}
	return nil
}
