package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/storage"
)

// A host without Config.Join or Config.ClusterID creates a cluster when its data directory is new.
// A host that is waiting to join creates one only on request (storage.RequestInit).

// creator creates a new cluster, with this host as its only member.
type creator struct {
	*localHost
	replica *replica
	roster  *roster

	creation creationClaim
}

// writeFirstEntry writes the first log entry of a new cluster, which makes this host the only
// voter. It does nothing unless the host is in the Creating stage. It is safe to repeat after a
// crash, because the cluster ID was stored beforehand and so stays the same.
func (cr *creator) writeFirstEntry(trans raft.Transport, config *raft.Config) error {
	if id := cr.Identity(); id.Stage() != storage.Creating {
		return nil
	}
	if err := cr.data.WriteFirstEntry(config, trans, soleVoter(config.LocalID, trans)); err != nil {
		return fmt.Errorf("create the cluster: %w", err)
	}
	return cr.data.UpdateIdentity(func(id *storage.Identity) { id.Founded = true })
}

// soleVoter returns the Raft configuration of a single-host cluster.
func soleVoter(id raft.ServerID, trans raft.Transport) raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{{ID: id, Address: trans.LocalAddr()}}}
}

// creationClaim ensures that only one host creates a cluster when several are asked to, as when a
// script runs `lockfs init` on every host. Gossip alone would spread the news of a new cluster too
// slowly.
//
// Before it creates a cluster, a host announces its intent by sending a claim to every other host
// that it knows. The claim is an Admit request that carries the new cluster's ID. A receiver that
// has no cluster accepts the claim, and then refrains from creating one for deferPeriod. If two
// hosts make claims concurrently, the one with the smaller host ID refuses the other's claim.
type creationClaim struct {
	mu         sync.Mutex
	isClaiming bool      // this host is about to create a cluster
	claimant   string    // name and address of the host whose claim was accepted
	expiresAt  time.Time // when the accepted claim expires
}

// deferPeriod is how long a host refrains from creating a cluster after agreeing to let another
// host create it. The period is long enough for gossip to announce the new cluster.
const deferPeriod = 10 * time.Second

// deferCreation agrees to let the requesting host create the cluster, and reports whether it
// agreed. It refuses if this host already belongs to a cluster. If both hosts are trying to create
// a cluster, the smaller host ID wins.
func (cr *creator) deferCreation(req *clusterpb.AdmitRequest) bool {
	c := &cr.creation
	c.mu.Lock()
	defer c.mu.Unlock()
	hasBetterClaim := c.isClaiming && cr.id() < req.Host
	if hasBetterClaim || cr.Identity().Cluster != "" {
		return false
	}
	c.claimant = printable(req.Name) + " at " + printable(req.Address)
	c.expiresAt = time.Now().Add(deferPeriod)
	return true
}

// checkLocked returns an error if this host recently agreed to let another host create the cluster.
// The caller must hold c.mu.
func (c *creationClaim) checkLocked() error {
	if time.Now().After(c.expiresAt) {
		return nil
	}
	return errCreatedElsewhere(c.claimant)
}

func errCreatedElsewhere(host string) error {
	return fmt.Errorf("host %s is already creating a cluster; this host will join it", host)
}

// createCluster creates a cluster on a host that is waiting to join one. It returns an error if a
// cluster may already exist, or if another host is creating one. With ignoreSilence, a host that does
// not respond counts as one without a cluster.
func (cr *creator) createCluster(ignoreSilence bool) error {
	if id := cr.config.ClusterID; id != "" {
		return fmt.Errorf("the cluster-id setting says that this host belongs to the cluster %s; to create another one, remove that setting", id)
	}
	if err := cr.checkNoCluster(ignoreSilence); err != nil {
		return err
	}

	// The log may be in memory, if a crash interrupted an earlier attempt to join a cluster.
	if err := cr.replica.prepareVote(context.Background()); err != nil {
		return err
	}

	c, cluster := &cr.creation, storage.NewID()
	c.mu.Lock()
	err := c.checkLocked()
	// Set the flag before sending the claims. Otherwise every host might defer to another one, and
	// none would create the cluster.
	c.isClaiming = err == nil
	c.mu.Unlock()
	if err != nil {
		return err
	}

	err = cr.claimCreation(cluster, ignoreSilence)

	// Check again under the mutex: a claim from a host with a smaller ID may have been accepted
	// while ours were in flight.
	c.mu.Lock()
	c.isClaiming = false
	if err == nil {
		err = c.checkLocked()
	}
	if err == nil {
		err = cr.data.UpdateIdentity(func(id *storage.Identity) { id.SetNewCluster(cluster) })
	}
	c.mu.Unlock()
	if err != nil {
		return err
	}

	cr.log.Info("creating a cluster, as requested by lockfs init")
	return cr.bootstrapLog()
}

// claimCreation tells all other live hosts that this host intends to create the cluster, and
// returns an error if any of them objects.
func (cr *creator) claimCreation(cluster string, ignoreSilence bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), storage.InitTimeout/3)
	defer cancel()
	req := cr.roster.admitRequest()
	req.Cluster = cluster

	var requests sync.WaitGroup
	others := cr.roster.otherHosts()
	errs := make([]error, len(others))
	for i, m := range others {
		if m.State == gossip.Alive && raftadapter.CheckAddress(m.Address) == nil {
			requests.Go(func() { errs[i] = cr.claimCreationFrom(ctx, m, req, ignoreSilence) })
		}
	}

	requests.Wait()
	return cmp.Or(errs...)
}

func (cr *creator) claimCreationFrom(ctx context.Context, m gossip.HostDescription, req *clusterpb.AdmitRequest, ignoreSilence bool) error {
	c, err := cr.roster.port.Connect(ctx, m.Address)
	if err != nil && ignoreSilence {
		cr.log.Debug("cannot ask a host whether it is creating a cluster", "at", m.Address, "err", err)
		return nil
	}
	if err != nil {
		return errSilentHost(fmt.Errorf("host %s cannot be asked: %w", printable(m.Name), err))
	}
	defer c.Close()

	if c.Peer().Cluster != "" {
		return errClusterExists(m)
	}

	a, err := clusterpb.NewClusterClient(c).Admit(ctx, req)
	if err != nil {
		return fmt.Errorf("host %s at %s did not say whether it is creating a cluster; try again: %w", printable(m.Name),
			printable(m.Address), err)
	}
	if a.GetError().GetKind() != clusterpb.ErrorKind_NOT_FOUNDED {
		return errCreatedElsewhere(printable(m.Name) + " at " + printable(m.Address))
	}
	return nil
}

// bootstrapLog writes the first entry of the new cluster's log. If a crash interrupts it,
// writeFirstEntry finishes the job at the next start.
func (cr *creator) bootstrapLog() error {
	if err := cr.replica.raft.BootstrapCluster(soleVoter(raft.ServerID(cr.id()), cr.replica.trans)).Error(); err != nil {
		return fmt.Errorf("create the cluster: %w", err)
	}
	if err := cr.data.UpdateIdentity(func(id *storage.Identity) { id.Founded = true }); err != nil {
		return err
	}
	cr.roster.updateGossip()
	signal(cr.wakeups.checkLeader)
	return nil
}

// handleInitRequest serves a pending `lockfs init` request (storage.RequestInit), if there is one:
// it creates a cluster and replies with the result.
func (cr *creator) handleInitRequest() {
	options, isRequested := cr.data.PendingInit()
	if !isRequested {
		return
	}
	err := cr.createCluster(options.AllowSecondCluster)
	if err != nil {
		cr.log.Warn("cannot create a cluster", "err", err)
	}
	if err := cr.data.ReplyToInit(err); err != nil {
		cr.log.Warn("cannot reply to lockfs init", "err", err)
	}
}

// checkNoCluster returns an error if a cluster may already exist. That is the case if gossip has
// found a cluster, which this host will then join. It is also the case if a host that might be in a
// cluster could not be queried.
func (cr *creator) checkNoCluster(ignoreSilence bool) error {
	var unasked error
	if cr.roster.gossip != nil {
		// If some machines are down, both the current round of join attempts and the next one have
		// to wait for a dial to time out.
		ctx, cancel := context.WithTimeout(context.Background(), storage.InitTimeout/2)
		defer cancel()
		unasked = cr.roster.gossip.Rejoin(ctx)
	}

	for _, m := range cr.roster.otherHosts() {
		if m.Cluster == "" {
			continue
		}
		// That host may have found this one, which joins only through the hosts of its own --join.
		if unasked != nil && len(cr.roster.gossip.JoinCandidates()) == 0 {
			return fmt.Errorf("a cluster already exists: host %s at %s is a member, but this host cannot join it yet: %w",
				printable(m.Name), printable(m.Address), unasked)
		}
		return errClusterExists(m)
	}

	if text := cr.roster.joinError(); text != "" {
		return errors.New("a cluster may exist already: " + text)
	}
	if unasked != nil && !ignoreSilence {
		return errSilentHost(unasked)
	}
	return nil
}

func errSilentHost(reason error) error {
	return fmt.Errorf("a cluster may exist already: %w; start the daemon on all hosts of --join, and open the firewalls between them; "+
		"if you are sure that none of them has a cluster, pass --%s on one host only", reason, AllowSecondClusterFlag)
}

func errClusterExists(m gossip.HostDescription) error {
	return errors.New("a cluster already exists: host " + printable(m.Name) + " at " + printable(m.Address) +
		" is a member; this host will join it " +
		"(if not, see this host's log)")
}
