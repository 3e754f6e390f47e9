package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/gossip"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/cluster/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// Every host announces itself to the leader when it starts: its ID, name and addresses. So a waiting host joins the cluster, and a new
// address or name of a member becomes known. The host asks any member that it knows of, again and again until the leader has agreed, since
// an answer may be lost; the leader does what remains to be done (admit.go). This host proposes nothing before (Ready), so two hosts never
// act under one name.

// The pause between two attempts grows from minAnnouncePause to maxAnnouncePause.
const (
	minAnnouncePause = 100 * time.Millisecond
	maxAnnouncePause = 2 * time.Second
	requestTimeout   = 10 * time.Second // of one attempt: the leader may have to commit entries
)

// announce is the goroutine that announces this host. While the host waits to join a cluster, it also looks for a request to create one.
func (n *Node) announce() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-n.stop:
		case <-n.failed:
		}
		cancel()
	}()
	pause := minAnnouncePause
	for ctx.Err() == nil {
		wait := pause
		if n.Identity().Cluster == "" {
			n.answerInitRequest()
			wait = min(pause, storage.InitPollInterval)
		}
		if n.isAnnouncementUrgent() {
			wait = min(pause, nextTargetDelay)
		}
		if n.requestAdmission(ctx) {
			n.refusal.Store(nil)
			n.noteAnnounced()
			pause = minAnnouncePause
			n.awaitReannouncement(ctx)
			continue
		}
		pause = min(2*pause, maxAnnouncePause)
		select {
		case <-time.After(wait):
		case <-n.peersChanged:
		case <-ctx.Done():
		}
	}
}

// isAnnouncementUrgent reports whether this run has taken a session over that it cannot renew yet.
// At a new address it hears of no new leader, so it must ask again and again.
func (n *Node) isAnnouncementUrgent() bool { return n.config.Continue != nil && !n.wasAnnounced() }

// awaitReannouncement waits until this host must announce itself again. That includes a loss of contact: the leader may have taken the host out
// of raft's configuration, or replaced all roots that it knows.
func (n *Node) awaitReannouncement(ctx context.Context) {
	check := time.NewTicker(lostAfter * n.config.miss)
	defer check.Stop()
	for {
		select {
		case <-n.reannounce:
		case <-ctx.Done():
		case <-check.C:
			if n.contactLost().IsZero() {
				continue
			}
		}
		return
	}
}

// nextTargetDelay is how long an attempt waits for one host before it asks the next one too. Nothing
// may answer at an old address, and hosts that have moved together know many of these.
const nextTargetDelay = 200 * time.Millisecond

// admitOutcome is what came of a request to the host at an address.
type admitOutcome struct {
	address string
	answer  *clusterpb.AdmitAnswer
	err     error
}

// requestAdmission makes one attempt and reports whether the leader has agreed.
func (n *Node) requestAdmission(ctx context.Context) bool {
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req := n.admitRequest()
	if n.isLeading() && req.Cluster != "" {
		return n.handleAdmitAnswer(n.admit(ctx, req))
	}
	cluster, targets := n.admissionTargets()
	asked := map[string]bool{n.book.Own: true} // a former host had this address, or this host was elected and does not know it yet
	outcomes := make(chan admitOutcome)
	var followers []string // the hosts that have answered that they do not lead
	for pending := 0; pending+len(targets) > 0 && !n.isLeading(); {
		if len(targets) > 0 {
			address := targets[0]
			if targets = targets[1:]; asked[address] {
				continue
			}
			asked[address], pending = true, pending+1
			requests.Go(func() {
				answer, err := n.sendAdmitRequest(ctx, address, cluster, req)
				select {
				case outcomes <- admitOutcome{address, answer, err}:
				case <-ctx.Done():
				}
			})
		}
		select {
		case o := <-outcomes:
			if pending--; o.err != nil && n.stopIfRefused(o) {
				return false
			} else if o.err == nil && o.answer.GetError().GetKind() != clusterpb.ErrorKind_NOT_LEADER {
				return n.handleAdmitAnswer(o.answer)
			} else if o.err == nil {
				followers = append(followers, o.address)
			}
			if leader := o.answer.GetLeader(); raftadapter.CheckAddress(leader) == nil {
				targets = slices.Insert(targets, 0, leader)
			}
		case <-time.After(nextTargetDelay):
			if len(targets) == 0 && n.isAnnouncementUrgent() { // the silent host may be a leader that has failed
				for _, address := range followers {
					delete(asked, address)
				}
				targets, followers = followers, nil
			}
		case <-ctx.Done():
			return false
		}
	}
	return false
}

// stopIfRefused stops this host if the error of a request refuses it for good. It reports whether it has.
func (n *Node) stopIfRefused(o admitOutcome) bool {
	n.log.Debug("cannot ask a member", "at", o.address, "err", o.err)
	switch {
	case wire.IsRefusal(o.err, wire.Removed) && n.Identity().Cluster != "":
		n.stopAsRemoved()
	case wire.IsRefusal(o.err, wire.SameHost) && !n.wasAnnounced(): // the host that was there first continues
		n.fail(&kindError{ErrRefused, notAdmitted + fmt.Sprintf(copied, o.address)})
	default:
		if refused, ok := errors.AsType[*wire.Refused](o.err); ok && refused.Code != wire.Starting && refused.Code != wire.Itself {
			n.noteRefusal(refused.Error())
		}
		return false
	}
	return true
}

// admitRequest returns the request that describes this host.
func (n *Node) admitRequest() *clusterpb.AdmitRequest {
	id := n.Identity()
	req := &clusterpb.AdmitRequest{
		Host: id.Host, Name: id.Name, Address: n.book.Own, Durable: n.data.IsLogOnDisk(), CanBeDurable: true, Version: n.config.Version,
		Commands: state.FirstLevel, Reads: state.NewestLevel, Cluster: id.Cluster,
	}
	if n.gossip != nil {
		req.Gossip = n.gossip.Addr()
	}
	return req
}

// maxTargets is how many hosts a member asks in one attempt, beside the leader and the roots.
const maxTargets = 16

// admissionTargets returns addresses of members, the leader's first. For a waiting host it also returns the ID of their cluster.
func (n *Node) admissionTargets() (cluster string, addresses []string) {
	if n.Identity().Cluster != "" {
		if l := n.leader(); l.Address != "" && string(l.ID) != n.id() {
			addresses = append(addresses, string(l.Address))
		}
		others := n.book.Others()
		shuffle(others)
		return "", slices.Concat(addresses, others[:min(len(others), maxTargets)], *n.savedRoots.Load())
	}
	if n.gossip == nil {
		return "", nil
	}
	for _, m := range n.gossip.JoinCandidates() {
		switch {
		case raftadapter.CheckAddress(m.Address) != nil:
			continue
		case cluster == "":
			cluster = m.Cluster
		case cluster != m.Cluster:
			const text = "--join names hosts of two clusters, so this host cannot tell which one to join; name hosts of one cluster only"
			n.rateLog.Warn("two clusters", text, "one", cluster, "other", m.Cluster, "host", m.Name)
			n.noteRefusal(text)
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

// sendAdmitRequest asks one host. cluster, if not empty, is the cluster that this host must belong to.
func (n *Node) sendAdmitRequest(ctx context.Context, address, cluster string, req *clusterpb.AdmitRequest) (*clusterpb.AdmitAnswer, error) {
	c, err := n.port.Connect(ctx, address)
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

// notAdmitted begins the message of a host that the cluster refuses.
const notAdmitted = "the cluster refuses this host: "

// handleAdmitAnswer handles the leader's answer and reports whether the leader has agreed.
func (n *Node) handleAdmitAnswer(a *clusterpb.AdmitAnswer) bool {
	text := printable(a.GetError().GetText())
	switch a.GetError().GetKind() {
	case clusterpb.ErrorKind_REMOVED:
		n.stopAsRemoved()
		return false
	case clusterpb.ErrorKind_VERSION, clusterpb.ErrorKind_INVALID:
		n.fail(&kindError{ErrRefused, notAdmitted + text})
		return false
	case clusterpb.ErrorKind_NAME_TAKEN:
		n.rateLog.Warn("admit", "the cluster refuses this host", "reason", text)
		n.noteRefusal(notAdmitted + text)
		return false
	}
	if a.GetError() != nil {
		n.log.Debug("this host cannot join yet", "reason", text)
		return false
	}
	was := n.Identity()
	if was.Cluster != "" {
		n.notePlacement(a)
		return true
	}
	if !a.Durable {
		if err := n.data.KeepLogInMemory(); err != nil {
			n.log.Warn("the log is kept on disk", "err", err)
		}
		signal(n.reannounce) // the leader must know where the log is
	}
	err := n.data.UpdateIdentity(func(id *storage.Identity) {
		if id.Cluster == "" {
			id.Cluster, id.Joined = a.Cluster, true
		}
	})
	if err != nil {
		n.fail(fmt.Errorf("record the cluster that this host has joined: %w", err))
		return false
	}
	n.log.Info("this host has joined a cluster", "cluster", a.Cluster, "host", was.Host, "name", was.Name)
	n.notePlacement(a)
	n.updateGossip()
	return true
}

// stopAsRemoved stops this host because it was removed from its cluster.
func (n *Node) stopAsRemoved() {
	if err := n.data.UpdateIdentity(func(id *storage.Identity) { id.Left = true }); err != nil {
		n.log.Warn("cannot record that this host was removed from its cluster", "err", err)
	}
	n.hasLeft.Store(true)
	if !n.isLeaving.Load() {
		n.fail(errLeft())
	}
}

// errLeft returns the error with which a former member does not start, or stops.
func errLeft() error {
	return &kindError{ErrRemoved,
		storage.RemovedText}
}

// reannounceIfUnknown makes this host announce itself again if err means that the leader does not know it.
func (n *Node) reannounceIfUnknown(err error) {
	if wire.IsRefusal(err, wire.Removed) || status.Code(err) == codes.PermissionDenied {
		signal(n.reannounce)
	}
}

// otherHosts returns what gossip knows of the other hosts.
func (n *Node) otherHosts() []gossip.Member {
	if n.gossip == nil {
		return nil
	}
	return n.gossip.Members()
}

// updateGossip tells gossip the present description of this host. It does not wait for that, which may take a second.
func (n *Node) updateGossip() {
	if n.gossip == nil {
		return
	}
	n.goroutines.Go(func() {
		if err := n.gossip.UpdateSelf(n.gossipMember()); err != nil {
			n.log.Debug("cannot tell gossip of a change of this host", "err", err)
		}
	})
}

// gossipMember describes this host for gossip. It names the cluster only once that exists, since no host could join it before.
func (n *Node) gossipMember() gossip.Member {
	id := n.Identity()
	m := gossip.Member{
		ID: id.Host, Name: id.Name, Address: n.book.Own, Version: n.config.Version, Reads: state.NewestLevel, Durable: n.data.IsLogOnDisk(),
		DiskFull: n.room.full.Load(),
		Vote:     string(n.config.Vote), Zone: n.config.Zone, Fence: n.ownFence(), Witness: n.config.Witness,
	}
	if id.Stage() == storage.Member {
		m.Cluster = id.Cluster
	}
	return m
}

// printable replaces what a terminal would interpret in a text of another host, and cuts it to 1024 bytes.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, strings.ToValidUTF8(s[:min(len(s), 1024)], "?"))
}
