package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
)

// At startup, every host announces its ID, name and addresses to the leader. This is how a new host
// joins the cluster, and how the cluster learns a member's new address or name. The host contacts
// any member that it knows, and retries until the leader accepts, since a response may be lost. For
// each request, the leader performs whichever steps are still missing (join_admission.go). A host
// proposes nothing until the leader has accepted it (Node.Ready), so two hosts never operate under
// the same name.

// The delay between announcement attempts grows from minAnnouncePause to maxAnnouncePause.
const (
	minAnnouncePause = 100 * time.Millisecond
	maxAnnouncePause = 2 * time.Second
	requestTimeout   = 10 * time.Second // per attempt; the leader may have to commit entries
)

// announcer asks the leader to admit this host, and acts on the response.
type announcer struct {
	*localHost
	replica    *replica
	roster     *roster
	placement  *placement
	membership *membership // handles the request if this host is the leader
	creator    *creator

	refusal atomic.Pointer[lastRefusal] // nil if not refused since the last admission
	clone   cloneDetector
}

// announce is the goroutine that announces this host to the leader. While the host is waiting to
// join, it also polls for a `lockfs init` request.
func (an *announcer) announce() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-an.stop:
		case <-an.failed:
		}
		cancel()
	}()

	pause := minAnnouncePause
	for ctx.Err() == nil {
		wait := pause
		if an.Identity().Cluster == "" {
			an.creator.handleInitRequest()
			wait = min(pause, storage.InitPollInterval)
		}
		if an.isAnnouncementUrgent() {
			wait = min(pause, nextTargetDelay)
		}

		if an.requestAdmission(ctx) {
			an.refusal.Store(nil)
			an.noteAnnounced()
			pause = minAnnouncePause
			an.awaitReannouncement(ctx)
			continue
		}

		pause = min(2*pause, maxAnnouncePause)
		select {
		case <-time.After(wait):
		case <-an.wakeups.peersChanged:
		case <-ctx.Done():
		}
	}
}

// isAnnouncementUrgent reports whether this daemon was started by a reload and the leader has not
// admitted it yet. Such a daemon must poll the other hosts frequently, because it cannot renew its
// inherited session until it is admitted. It cannot wait to be contacted, because a new leader may
// not know this host's address.
func (an *announcer) isAnnouncementUrgent() bool {
	return an.isReloaded && !an.wasAnnounced()
}

// awaitReannouncement blocks until this host needs to announce itself to the leader again. That is
// the case when another goroutine requests it, or when contact with the leader is lost.
//
// An announcement can restore contact, because the response says where to get the log. That source
// changes if this host leaves the Raft configuration, or if the voters and spares are replaced.
func (an *announcer) awaitReannouncement(ctx context.Context) {
	check := time.NewTicker(lostContactFactor * an.config.leaderTimeout)
	defer check.Stop()
	for {
		select {
		case <-an.wakeups.reannounce:
		case <-ctx.Done():
		case <-check.C:
			if an.replica.contactLostAt().IsZero() {
				continue
			}
		}
		return
	}
}

// nextTargetDelay is how long this host waits for one member to respond to its admission request
// before it also contacts the next. A stale address may never respond, and many known addresses are
// stale after several hosts have moved together.
const nextTargetDelay = 200 * time.Millisecond

// admitOutcome is the result of sending an AdmitRequest to one address.
type admitOutcome struct {
	address  string
	response *clusterpb.AdmitAnswer
	err      error
}

// requestAdmission makes one attempt to announce this host, contacting known members until it
// reaches the leader. It reports whether the leader accepted the host.
func (an *announcer) requestAdmission(ctx context.Context) bool {
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	req := an.roster.admitRequest()
	if an.replica.isLeading() && req.Cluster != "" {
		return an.handleAdmitResponse(an.membership.admit(ctx, req))
	}

	cluster, targets := an.admissionTargets()
	if cluster != "" { // this host is new, and must not become a voter only to stop
		if err := an.roster.checkGossipedVersions(ctx, cluster); err != nil {
			an.fail(err)
			return false
		}
	}

	// Never contact our own address. It can be among the targets if a former host had that address,
	// or if this host has just been elected and does not know that yet.
	asked := map[string]bool{an.roster.book.Own: true}
	outcomes := make(chan admitOutcome)
	var followers []string // hosts that responded that they are not the leader
	var lastRequest time.Time
	for pending := 0; !an.replica.isLeading(); {
		// A host that has just started may learn of the leader during the attempt.
		if leader := string(an.replica.leader().Address); req.Cluster != "" && leader != "" && !asked[leader] {
			targets = slices.Insert(targets, 0, leader)
		}
		if pending+len(targets) == 0 {
			break
		}

		if len(targets) > 0 {
			address := targets[0]
			targets = targets[1:]
			if asked[address] {
				continue
			}
			asked[address] = true
			pending++
			lastRequest = time.Now()
			requests.Go(func() {
				answer, err := an.sendAdmitRequest(ctx, address, cluster, req)
				select {
				case outcomes <- admitOutcome{address, answer, err}:
				case <-ctx.Done():
				}
			})
		}

		select {
		case o := <-outcomes:
			pending--
			switch {
			case o.err != nil:
				if an.stopIfRefused(o) {
					return false
				}
			case o.response.GetError().GetKind() != clusterpb.ErrorKind_NOT_LEADER:
				return an.handleAdmitResponse(o.response)
			default:
				followers = append(followers, o.address)
			}
			if leader := o.response.GetLeader(); raftadapter.CheckAddress(leader) == nil {
				targets = slices.Insert(targets, 0, leader)
			}
		case <-time.After(nextTargetDelay):
			// The unresponsive host may be a failed leader, whose successor the other hosts know.
			// But it may also be busy admitting many other hosts. So unless the announcement is
			// urgent, retry only once per leaderTimeout, and with a single host.
			isUrgent := an.isAnnouncementUrgent()
			if len(targets) > 0 {
				continue
			}
			if !isUrgent && time.Since(lastRequest) < an.config.leaderTimeout {
				continue
			}
			for _, address := range followers {
				delete(asked, address)
			}
			targets = followers
			followers = nil
			if !isUrgent {
				_, known := an.admissionTargets() // gossip may have found more hosts
				known = slices.DeleteFunc(known, func(address string) bool { return asked[address] })
				targets = known[:min(len(known), 1)]
			}
		case <-ctx.Done():
			return false
		}
	}
	return false
}

// stopIfRefused stops this host if the request failed with a permanent refusal, and reports whether
// it did.
func (an *announcer) stopIfRefused(o admitOutcome) bool {
	an.log.Debug("cannot ask a member", "at", o.address, "err", o.err)
	switch {
	case wire.IsRefusal(o.err, wire.Removed) && an.Identity().Cluster != "":
		an.stopAsRemoved()
	case wire.IsRefusal(o.err, wire.SameHost) && !an.wasAnnounced():
		// Of two hosts with the same ID, the one that was running first survives.
		an.fail(&kindError{ErrRefused, refusedPrefix + fmt.Sprintf(copiedHostText, o.address)})
	default:
		if refused, ok := errors.AsType[*wire.RefusedError](o.err); ok &&
			refused.Code != wire.Starting && refused.Code != wire.DialedSelf {
			an.noteRefusal(refused.Error())
		}
		return false
	}
	return true
}

// maxTargets limits how many hosts this host contacts for a single task, such as requesting
// admission, leaving, or checking a reload. An admission request may additionally go to the leader,
// the voters and the spares.
const maxTargets = 16

// admissionTargets returns the addresses of members to announce this host to. If this host has not
// joined yet, it also returns the ID of their cluster.
func (an *announcer) admissionTargets() (cluster string, addresses []string) {
	if an.Identity().Cluster != "" {
		others := an.roster.book.Others()
		shuffle(others)
		return "", slices.Concat(others[:min(len(others), maxTargets)], *an.placement.savedRoots.Load())
	}

	if an.roster.gossip == nil {
		return "", nil
	}
	for _, m := range an.roster.gossip.JoinCandidates() {
		switch {
		case raftadapter.CheckAddress(m.Address) != nil:
			continue
		case cluster == "":
			cluster = m.Cluster
		case cluster != m.Cluster:
			const text = "--join names hosts of two clusters, so this host cannot tell which one to join; name hosts of one cluster only"
			an.rateLog.Warn("two clusters", text, "one", cluster, "other", m.Cluster, "host", m.Name)
			an.noteRefusal(text)
			return "", nil
		}
		addresses = append(addresses, m.Address)
	}

	shuffle(addresses)
	return cluster, addresses
}

func shuffle(list []string) {
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
}

// sendAdmitRequest sends req to the host at address. If cluster is not empty, that host must belong
// to the given cluster.
func (an *announcer) sendAdmitRequest(ctx context.Context, address, cluster string, req *clusterpb.AdmitRequest) (*clusterpb.AdmitAnswer, error) {
	c, err := an.roster.port.Connect(ctx, address)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	if got := c.Peer().Cluster; cluster != "" && got != cluster {
		return nil, fmt.Errorf("at %s is a host of cluster %s, and not of %s", address, got, cluster)
	}

	answer, err := clusterpb.NewClusterClient(c).Admit(ctx, req)
	if err == nil && answer.GetError() == nil && answer.Cluster != c.Peer().Cluster {
		return nil, fmt.Errorf("host %s of cluster %s answers for cluster %s", c.Peer().Host, c.Peer().Cluster, answer.Cluster)
	}
	return answer, err
}

// refusedPrefix starts the error message of a host that the cluster refuses to admit.
const refusedPrefix = "the cluster refuses this host: "

// handleAdmitResponse acts on the leader's response, and reports whether the host was admitted. A
// permanent refusal stops the host.
func (an *announcer) handleAdmitResponse(a *clusterpb.AdmitAnswer) bool {
	text := printable(a.GetError().GetText())
	switch a.GetError().GetKind() {
	case clusterpb.ErrorKind_REMOVED:
		an.stopAsRemoved()
		return false
	case clusterpb.ErrorKind_VERSION, clusterpb.ErrorKind_INVALID:
		an.fail(&kindError{ErrRefused, refusedPrefix + text})
		return false
	case clusterpb.ErrorKind_NAME_TAKEN:
		if err := an.clone.check(a.Error.Earlier); err != nil {
			an.fail(err)
			return false
		}
		an.rateLog.Warn("admit", "the cluster refuses this host", "reason", text)
		an.noteRefusal(refusedPrefix + text)
		return false
	}
	if a.GetError() != nil {
		an.log.Debug("this host cannot join yet", "reason", text)
		return false
	}

	an.noteTransience(a)
	an.roster.confirmMachine()
	was := an.Identity()
	if was.Cluster != "" {
		an.placement.notePlacement(a)
		return true
	}

	if !a.Durable {
		if err := an.data.KeepLogInMemory(); err != nil {
			an.log.Warn("the log is kept on disk", "err", err)
		}
		signal(an.wakeups.reannounce) // tell the leader that the log is in memory
	}

	err := an.data.UpdateIdentity(func(id *storage.Identity) {
		if id.Cluster == "" {
			id.Cluster, id.Joined = a.Cluster, true
		}
	})
	if err != nil {
		an.fail(fmt.Errorf("record the cluster that this host has joined: %w", err))
		return false
	}

	an.log.Info("this host has joined a cluster", "cluster", a.Cluster, "host", was.Host, "name", was.Name)
	an.placement.notePlacement(a)
	an.roster.updateGossip()
	return true
}
