package cluster

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/relay"
	"github.com/lockfs/lockfs/cluster/replication"
	"github.com/lockfs/lockfs/cluster/wire"
)

// A host outside raft's configuration keeps a link to a relay in place of one to the leader. The link has two streams: Follow brings the log,
// and Relay carries entries and renewals up. Package relay has the rules by which the host finds a relay and leaves it.

// searchPausePerHost lengthens the longest pause between two searches. While there is no leader, all hosts search and ask the same few roots.
const searchPausePerHost = 200 * time.Microsecond

var (
	errReferred   = errors.New("the host is full, or has no contact with a leader")
	errNotRelayed = errors.New("this host needs no relay any more")
)

// followRelays follows one relay after another, until this host needs none or stops.
func (n *Node) followRelays() {
	n.relaying.setUpstream(&relay.Route{})
	defer n.relaying.setUpstream(nil)
	defer func() {
		if !n.isLeading() {
			n.reportLeader("")
		}
	}()
	var lastRelay string
	var pause time.Duration
	for lastLink := time.Now(); n.isRelayed(); {
		began := time.Now()
		if id, err := n.followNextRelay(lastRelay); id != "" {
			lastRelay, lastLink = id, time.Now()
			if time.Since(began) > n.config.miss {
				pause = 0
			}
		} else {
			n.reportLeader("")
			if time.Since(lastLink) > linkWarnAfter {
				n.rateLog.Warn("no relay", "cannot find a relay that has contact with a leader", "err", err)
			}
		}
		select {
		case <-time.After(pause/2 + rand.N(pause/2+1)):
		case <-n.stop:
			return
		}
		pause = min(max(2*pause, minLinkPause), maxLinkPause+time.Duration(n.view().HostCount())*searchPausePerHost)
	}
}

// followNextRelay searches for a relay and follows it until the link ends. It returns the ID of that relay, or "" and the last error if no
// host has taken this one.
func (n *Node) followNextRelay(lastRelay string) (id string, err error) {
	search := relay.NewSearch(relay.SearchOptions{
		Self: n.id(), Leader: cmp.Or(string(n.leader().ID), n.admission.Load().GetLeaderHost()), LastRelay: lastRelay, Shuffle: rand.Shuffle,
	})
	peers := map[string]*clusterpb.Peer{}
	for next := n.roots(); n.isRelayed(); {
		var ids []string
		for _, p := range next {
			if raftadapter.CheckAddress(p.Address) == nil {
				peers[p.Host], ids = p, append(ids, p.Host)
			}
		}
		search.Add(ids)
		id, exists := search.Next()
		if !exists {
			break
		}
		link := relayLink{node: n}
		err = link.run(peers[id])
		n.reannounceIfUnknown(err)
		if link.wasTaken {
			n.logLinkEnd(id, err)
			return id, nil
		}
		next = link.referral.GetFollowers()
	}
	return "", err
}

func (n *Node) logLinkEnd(relayID string, err error) {
	if errors.Is(err, errNotRelayed) || n.isStopped() {
		return
	}
	n.relayChanges.Add(1)
	if unlogged, due := n.rateLog.IsDue("relay " + relayID); due {
		h, _ := n.view().Host(relayID)
		n.log.Info("this host looks for another relay", "relay", cmp.Or(h.Name, relayID), "reason", err, "unlogged", unlogged)
	}
}

// relayLink is one attempt to follow a relay.
type relayLink struct {
	node    *Node
	feed    clusterpb.Cluster_FollowClient
	silence *time.Timer // ends the link; it runs only while this host waits for the relay

	// The result.
	wasTaken bool
	referral *clusterpb.Referral
}

// run asks a host to be the relay. If that host agrees, run follows it. It returns the reason why the link has ended.
func (l *relayLink) run(to *clusterpb.Peer) error {
	n := l.node
	ctx, cancel := context.WithCancelCause(context.Background())
	l.silence = time.AfterFunc(n.config.miss, func() { cancel(relay.ErrSilent) })
	defer l.silence.Stop()
	defer cancel(nil)
	addresses := n.book.Addresses(to.Host)
	if !slices.Contains(addresses, to.Address) {
		addresses = append(addresses, to.Address)
	}
	c, err := n.port.ConnectHost(ctx, to.Host, addresses...) // the end of the node closes the connection
	if err != nil {
		return err
	}
	defer c.Close()
	if l.feed, err = clusterpb.NewClusterClient(c).Follow(ctx, &clusterpb.FollowRequest{After: n.relayedLog.Committed()}); err != nil {
		return err
	}
	first, err := l.receive()
	if err != nil {
		return err
	}
	if first.Route == nil {
		l.referral = first.Referral
		return errReferred
	}
	l.wasTaken = true
	var sender sync.WaitGroup
	sender.Go(func() { cancel(l.forward(ctx, c)) })
	cancel(l.follow(first))
	sender.Wait()
	return context.Cause(ctx)
}

// receive returns the next message of the relay.
func (l *relayLink) receive() (*clusterpb.Feed, error) {
	l.silence.Reset(l.node.config.miss)
	defer l.silence.Stop()
	return l.feed.Recv()
}

// follow handles a message and all later ones, until there is a reason to leave the relay.
func (l *relayLink) follow(m *clusterpb.Feed) (err error) {
	n := l.node
	defer n.relaying.setUpstream(&relay.Route{})
	receiver := replication.FeedReceiver{Log: n.relayedLog, Receive: l.receive}
	watch := relay.NewWatch(int64(time.Since(n.startTime)), n.id(), n.config.miss, n.progress())
	var route relay.Route
	for ; err == nil; m, err = l.receive() {
		if err := receiver.Handle(m); err != nil {
			return err
		}
		if m.Route != nil {
			route = relay.Route{Path: m.Route.Path, HasContact: m.Route.HasContact}
			n.relaying.setUpstream(new(route))
			if _, name := n.relaying.position(); name != m.Route.LeaderName {
				n.reportLeader(printable(m.Route.LeaderName))
			}
		}
		if !n.isRelayed() {
			return errNotRelayed
		}
		now := int64(time.Since(n.startTime))
		watch.NoteMessage(now, route)
		if err := watch.Check(now, n.progress()); err != nil {
			return err
		}
	}
	return err
}

// forward sends entries and renewals to the relay until the link ends.
func (l *relayLink) forward(ctx context.Context, c *wire.Client) error {
	stream, err := clusterpb.NewClusterClient(c).Relay(ctx)
	if err != nil {
		return err
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	return l.node.forwardEntries(stream, first.Full, max(first.Accepted.GetIndex(), l.node.admission.Load().GetIndex()))
}

// progress returns how far this host is, for the watch of its relay.
func (n *Node) progress() relay.Progress {
	return relay.Progress{
		Committed: n.relayedLog.Committed(), LeaderIndex: n.proposer.LeaderIndex(), Renewals: n.renewals.Load(), Leases: n.leases.Load(),
	}
}
