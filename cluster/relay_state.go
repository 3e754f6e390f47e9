package cluster

import (
	"maps"
	"slices"
	"sync"

	"github.com/lockfs/lockfs/cluster/relay"
)

// relayState is this host's position in the tree of relays. It holds the path by which the log
// reaches this host from the leader, and the hosts that use this one as their relay.
type relayState struct {
	local *localHost

	stop chan struct{} // closed when this host stops accepting entries from followers

	mu sync.Mutex
	// upstream is the route from the leader to this host's relay. It is nil on a voter or a spare.
	// While the host is searching for a relay, it points to an empty Route.
	upstream   *relay.Route
	leaderName string
	followers  map[string]*relayFollower // by host ID
}

// relayFollower holds the channels that wake the goroutine sending the log to one follower.
type relayFollower struct {
	newEntries, newRoute chan struct{} // capacity 1
}

// noteCommit wakes the goroutines that send the log to followers, because an entry has been
// committed.
func (r *relayState) noteCommit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range r.followers {
		signal(f.newEntries)
	}
}

// setUpstream records the path from the leader to this host's relay. The caller must not modify
// route afterwards.
func (r *relayState) setUpstream(route *relay.Route) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.upstream == nil || route == nil || !isSameRoute(r.upstream, route) {
		r.upstream = route
		r.signalNewRoute()
	}
}

func isSameRoute(a, b *relay.Route) bool {
	return a.HasContact == b.HasContact && slices.Equal(a.Path, b.Path)
}

// setLeader records the leader's name, and notifies the followers if it has changed.
func (r *relayState) setLeader(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.leaderName != name {
		r.leaderName = name
		r.signalNewRoute()
	}
}

// signalNewRoute tells each follower's goroutine to send an updated route, which lists the hosts
// between the leader and this relay. The caller must hold r.mu.
func (r *relayState) signalNewRoute() {
	for _, f := range r.followers {
		signal(f.newRoute)
	}
}

// position returns the path from the leader to this host's relay, and the leader's name. The path
// is nil on a voter or a spare.
func (r *relayState) position() (upstream *relay.Route, leaderName string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.upstream, r.leaderName
}

// relayID returns the ID of this host's relay, or "" if it has none.
func (r *relayState) relayID() string {
	if upstream, _ := r.position(); upstream != nil && len(upstream.Path) > 0 {
		return upstream.Path[len(upstream.Path)-1]
	}
	return ""
}

// addFollower registers a follower and returns its record, or returns nil if the number of
// followers has reached the given limit. If the host is already registered, it is reconnecting
// after a broken connection, and the new record replaces the old one regardless of the limit.
func (r *relayState) addFollower(id string, limit int) *relayFollower {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.followers[id] == nil && len(r.followers) >= limit {
		return nil
	}
	f := &relayFollower{newEntries: make(chan struct{}, 1), newRoute: make(chan struct{}, 1)}
	r.followers[id] = f
	return f
}

func (r *relayState) removeFollower(id string, f *relayFollower) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.followers[id] == f {
		delete(r.followers, id)
	}
}

func (r *relayState) followerIDs() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.followers))
}

// reportLeader passes the leader's name to the local lock manager, and to the hosts that use this
// host as their relay.
func (r *relayState) reportLeader(name string) {
	r.setLeader(name)
	r.local.host.SetLeader(name)
}
