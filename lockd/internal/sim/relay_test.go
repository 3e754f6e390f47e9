package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cluster/relay"
)

// In a third of the runs, only the first hosts are voters. The rest follow relays once the format
// level supports them, and choose and leave relays using package cluster/relay. A relay can suffer
// any host fault, and can also be slow.

const (
	relayTimeout = 150 * ms
	relayFanout  = 2
)

// link is the connection between a host and its relay. Messages from the relay to the host arrive
// in order, but may be lost.
type link struct {
	relay       *host
	relayLife   int
	route       relay.Route // as the follower knows it
	watch       *relay.Watch
	sentIndex   uint64 // the last entry that the relay has sent
	lastArrival int64
}

func (h *host) isVoter() bool { return h.id < h.s.cfg.voters }

func (h *host) isRelayed() bool { return !h.isVoter() }

// followers returns the hosts that use this host's current daemon as their relay.
func (h *host) followers() (list []*host) {
	for _, f := range h.s.hosts {
		if f.link != nil && f.link.relay == h && f.link.relayLife == h.life {
			list = append(list, f)
		}
	}
	return list
}

func (h *host) route() relay.Route {
	if h.link != nil {
		return h.link.route.Extend(h.name)
	}
	return relay.Route{HasContact: h.isVoter() && h.knownLeader != nil}.Extend(h.name)
}

// upstream returns the host to which this one sends entries and renewals, or nil.
func (h *host) upstream() *host {
	switch {
	case !h.isRelayed():
		return h.knownLeader
	case h.link == nil || h.link.relay.life != h.link.relayLife:
		return nil
	}
	return h.link.relay
}

// tendLinks sends heartbeats to the host's followers and checks that its own relay is still usable.
// If the host has no relay, it searches for one.
func (h *host) tendLinks() {
	for _, f := range h.followers() {
		h.sendFeed(f)
	}
	if h.link != nil {
		if err := h.link.watch.Check(h.monotonicTime(), h.progress); err != nil {
			h.leaveRelay(err)
		}
	}
	if h.link == nil && h.isRelayed() && h.isReachable() {
		h.searchRelay()
	}
}

var errGap = errors.New("entries are missing")

func (h *host) leaveRelay(reason error) {
	s := h.s
	s.tracef("%s: leaves %s: %v", h.name, h.link.relay.name, reason)
	counters := map[error]*int{
		relay.ErrUnresponsive: &s.SilentRelays, relay.ErrPartitioned: &s.CutOffRelays, relay.ErrBehind: &s.LaggingRelays, relay.ErrSlow: &s.SlowRelays,
		errGap: &s.FeedGaps,
	}
	if n := counters[reason]; n != nil {
		*n++
	}
	h.link, h.lastRelay = nil, h.link.relay.name
}

func (h *host) searchRelay() {
	s := h.s
	search := relay.NewSearch(relay.SearchOptions{Self: h.name, LastRelay: h.lastRelay, Shuffle: s.rng.Shuffle})
	search.Add(hostNames(s.hosts[:s.cfg.voters]))
	for name, exists := search.Next(); exists; name, exists = search.Next() {
		r := s.hosts[slices.Index(hostNames(s.hosts), name)]
		switch {
		case !r.isReachable() || !r.route().Admits(h.name):
		case len(r.followers()) >= relayFanout:
			s.Referrals++
			search.Add(hostNames(r.followers()))
		default:
			s.tracef("%s: follows %v", h.name, r.route().Path)
			h.progress.Committed = max(h.progress.Committed, h.view.Index())
			h.link = &link{
				relay: r, relayLife: r.life, sentIndex: h.progress.Committed,
				watch: relay.NewWatch(h.monotonicTime(), h.name, time.Duration(relayTimeout), h.progress),
			}
			r.sendFeed(h)
			h.tracker.ResendBatches(h.monotonicTime())
			h.sendRenewals()
			return
		}
	}
}

func hostNames(hosts []*host) (names []string) {
	for _, h := range hosts {
		names = append(names, h.name)
	}
	return names
}

// sendFeed sends follower f the entries that this host has applied since its last message to f. The
// message also lists the current chain of relays from the leader to this host.
func (h *host) sendFeed(f *host) {
	s, l, route, view := h.s, f.link, h.route(), h.view
	first := l.sentIndex + 1
	l.sentIndex = max(l.sentIndex, h.view.Index())
	count := int(l.sentIndex + 1 - first)
	if h.cutUntil > s.now || (!s.draining && s.chance(s.cfg.loss/20)) {
		return
	}
	l.lastArrival = max(l.lastArrival, s.now+h.messageTime())
	f.schedule(l.lastArrival-s.now, func() {
		if f.link != l || f.cutUntil > s.now {
			return
		}
		known, follows := relay.CountKnown(f.progress.Committed, first, count)
		if !follows {
			f.leaveRelay(errGap)
			return
		}
		l.route = route
		l.watch.NoteMessage(f.monotonicTime(), route)
		if known < count {
			f.progress.Committed += uint64(count - known)
			f.relayView = view
			f.catchUpSoon()
		}
	})
}

// feedFollowers forwards newly applied entries to the host's followers.
func (h *host) feedFollowers() {
	for _, f := range h.followers() {
		if f.link.sentIndex < h.view.Index() {
			h.sendFeed(f)
		}
	}
}

// slowDown makes a relay's messages increasingly late for a while, without ever stopping them.
func (h *host) slowDown() {
	s := h.s
	if len(h.followers()) > 0 {
		h.slowSince, h.slowUntil = s.now, s.now+s.randomTime(2*h.ttl)
		s.tracef("%s: slow for %v", h.name, time.Duration(h.slowUntil-s.now))
	}
}

// messageTime returns a random latency for a message from this host.
func (h *host) messageTime() int64 {
	d := 50_000 + h.s.randomTime(300_000)
	if h.s.now < h.slowUntil {
		d += h.s.now - h.slowSince
	}
	return d
}
