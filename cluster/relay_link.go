package cluster

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/relay"
)

// A host outside the Raft configuration links to a relay instead of the leader. The link consists
// of two streams: Follow delivers the log, and Relay carries entries and renewals toward the
// leader. Package relay contains the rules for choosing a relay and for abandoning it.

// searchPausePerHost is how much each host in the cluster adds to the maximum delay between two
// searches for a relay. Large clusters need longer delays: while there is no leader, all hosts are
// searching, and they all query the same few voters and spares.
const searchPausePerHost = 200 * time.Microsecond

var (
	errReferred   = errors.New("the host is full, or has no contact with a leader")
	errNotRelayed = errors.New("this host no longer needs a relay")
)

// followRelays follows a relay, and finds another whenever the link fails. It returns when this
// host no longer needs a relay or the node stops.
func (u *uplink) followRelays() {
	u.relayState.setUpstream(&relay.Route{})
	defer u.relayState.setUpstream(nil)
	defer func() {
		if !u.replica.isLeading() {
			u.relayState.reportLeader("")
		}
	}()

	var lastRelay string
	var pause time.Duration
	for lastLink := time.Now(); u.placement.isRelayed(); {
		began := time.Now()
		if id, err := u.followNextRelay(lastRelay, lastLink); id != "" {
			lastRelay, lastLink = id, time.Now()
			if time.Since(began) > u.config.leaderTimeout {
				pause = 0
			}
		} else {
			u.relayState.reportLeader("")
			if time.Since(lastLink) > linkWarnAfter {
				u.rateLog.Warn("no relay", "cannot find a relay that has contact with a leader", "err", err)
			}
		}

		select {
		case <-time.After(pause/2 + rand.N(pause/2+1)):
		case <-u.stop:
			return
		}
		pause = min(max(2*pause, minLinkPause), maxLinkPause+time.Duration(u.replica.view().HostCount())*searchPausePerHost)
	}
}

// followNextRelay searches for a relay and follows it until the link ends. It returns the relay's
// ID. If no relay accepted this host, it returns "" and the last error.
func (u *uplink) followNextRelay(lastRelay string, lastLink time.Time) (id string, err error) {
	search := relay.NewSearch(relay.SearchOptions{
		Self:      u.id(),
		Leader:    cmp.Or(string(u.replica.leader().ID), u.placement.admission.Load().GetLeaderHost()),
		LastRelay: lastRelay, Shuffle: rand.Shuffle,
	})

	peers := map[string]*clusterpb.Peer{}
	for next := u.placement.roots(); u.placement.isRelayed(); {
		var ids []string
		for _, p := range next {
			if raftadapter.CheckAddress(p.Address) == nil {
				peers[p.Host] = p
				ids = append(ids, p.Host)
			}
		}
		search.Add(ids)

		id, exists := search.Next()
		if !exists {
			break
		}

		link := relayLink{uplink: u}
		err = link.run(peers[id])
		u.reannounceIfUnknown(err)
		if link.wasAccepted {
			u.logLinkEnd(id, err)
			return id, nil
		}
		next = link.referral.GetFollowers()

		// A host that refuses without naming its followers has no leader. Right after a link
		// breaks, that usually means that the old leader is dead and an election is under way.
		// Waiting for the dead host to time out would take longer than the election, and could let
		// a short session expire.
		isLeaderless := errors.Is(err, errReferred) && len(next) == 0
		if isLeaderless && lastRelay != "" && time.Since(lastLink) < u.config.leaderTimeout {
			search.DropFallbacks()
		}
	}
	return "", err
}

func (u *uplink) logLinkEnd(relayID string, err error) {
	if errors.Is(err, errNotRelayed) || u.isStopped() {
		return
	}
	u.relayChanges.Add(1)
	if unlogged, due := u.rateLog.IsDue("relay " + relayID); due {
		h, _ := u.replica.view().Host(relayID)
		u.log.Info("this host is looking for another relay", "relay", cmp.Or(h.Name, relayID), "reason", err, "unlogged", unlogged)
	}
}

// relayLink holds the state of one connection over which this host tries to receive the log from a
// relay.
type relayLink struct {
	uplink    *uplink
	feed      clusterpb.Cluster_FollowClient
	idleTimer *time.Timer // cancels the link; runs only while waiting for the relay

	// wasAccepted says whether the relay accepted this host. If the relay refused, the referral
	// field may list other relays to try. The run method sets both fields.
	wasAccepted bool
	referral    *clusterpb.Referral
}

// run asks a host to act as this host's relay, and follows it if it agrees. It returns the reason
// why the link ended.
func (l *relayLink) run(to *clusterpb.Peer) error {
	u := l.uplink
	c, err := l.connect(to)
	if err != nil {
		return err
	}
	defer c.Close()

	// ctx is not tied to the node's lifetime, because closing the node closes the connection.
	ctx, cancel := context.WithCancelCause(context.Background())
	l.idleTimer = time.AfterFunc(u.config.leaderTimeout, func() { cancel(relay.ErrUnresponsive) })
	defer l.idleTimer.Stop()
	defer cancel(nil)

	l.feed, err = clusterpb.NewClusterClient(c).Follow(ctx, &clusterpb.FollowRequest{After: u.replica.relayedLog.Committed()})
	if err != nil {
		return err
	}
	first, err := l.receive()
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	if first.Route == nil {
		l.referral = first.Referral
		return errReferred
	}

	l.wasAccepted = true
	var sender sync.WaitGroup
	sender.Go(func() { cancel(l.forward(ctx, c)) })
	cancel(l.follow(first))
	sender.Wait()
	return context.Cause(ctx)
}

// connect connects to a possible relay, which gets the leader timeout for each round trip.
func (l *relayLink) connect(to *clusterpb.Peer) (*wire.Client, error) {
	u := l.uplink
	addresses := u.roster.book.Addresses(to.Host)
	if !slices.Contains(addresses, to.Address) {
		addresses = append(addresses, to.Address)
	}
	ctx, cancel := wire.WithStepTimeout(context.Background(), u.config.leaderTimeout)
	defer cancel()
	return u.roster.port.ConnectHost(ctx, to.Host, addresses...)
}

// receive returns the relay's next message. If none arrives within the leader timeout, the
// connection to the relay is canceled.
func (l *relayLink) receive() (*clusterpb.Feed, error) {
	l.idleTimer.Reset(l.uplink.config.leaderTimeout)
	defer l.idleTimer.Stop()
	return l.feed.Recv()
}

// follow processes m and all subsequent messages from the relay, and returns the reason for
// abandoning the relay.
func (l *relayLink) follow(m *clusterpb.Feed) (err error) {
	u := l.uplink
	defer u.relayState.setUpstream(&relay.Route{})
	receiver := replication.FeedReceiver{Log: u.replica.relayedLog, Receive: l.receive}
	watch := relay.NewWatch(int64(time.Since(u.startTime)), u.id(), u.config.leaderTimeout, u.progress())
	var route relay.Route
	for ; err == nil; m, err = l.receive() {
		if err := receiver.Handle(m); err != nil {
			return err
		}

		if m.Route != nil {
			route = relay.Route{Path: m.Route.Path, HasContact: m.Route.HasContact}
			u.relayState.setUpstream(new(route))
			if _, name := u.relayState.position(); name != m.Route.LeaderName {
				u.relayState.reportLeader(printable(m.Route.LeaderName))
			}
		}

		if !u.placement.isRelayed() {
			return errNotRelayed
		}
		now := int64(time.Since(u.startTime))
		watch.NoteMessage(now, route)
		if err := watch.Check(now, u.progress()); err != nil {
			return err
		}
	}
	return err
}

// forward sends entries and renewals to the relay until the link ends.
func (l *relayLink) forward(ctx context.Context, c *wire.Client) error {
	ctx, cancel := l.uplink.newStreamContext(ctx)
	defer cancel()
	stream, err := clusterpb.NewClusterClient(c).Relay(ctx)
	if err != nil {
		return err
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	index := max(first.Accepted.GetIndex(), l.uplink.placement.admission.Load().GetIndex())
	return l.uplink.forwardEntries(c, stream, first, index)
}

// progress returns the counters that relay.Watch uses to decide whether this host's relay is
// working.
func (u *uplink) progress() relay.Progress {
	r := u.replica
	return relay.Progress{
		Committed: r.relayedLog.Committed(), LeaderIndex: r.router.LeaderIndex(),
		Renewals: r.renewals.Load(), Leases: r.leases.Load(), IsDiskSlow: u.roster.isAnyDiskSlow.Load(),
	}
}
