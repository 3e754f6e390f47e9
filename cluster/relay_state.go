package cluster

import (
	"maps"
	"slices"
	"sync"

	"github.com/lockfs/lockfs/cluster/relay"
)

// relayState is this host's place in the tree of relays: its route and its followers.
type relayState struct {
	local *localHost

	stop chan struct{} // closed when this host takes no more entries of followers

	mu sync.Mutex
	// of this host's relay, empty while it searches for one; nil: this host is a root
	upstream   *relay.Route
	leaderName string
	followers  map[string]*relayFollower // by host ID
}

// relayFollower has the signals for the goroutine that sends the log to one host.
type relayFollower struct {
	newEntries, newRoute chan struct{} // capacity 1
}

// noteCommit wakes the followers for an entry that is about to be applied.
func (r *relayState) noteCommit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range r.followers {
		signal(f.newEntries)
	}
}

// setUpstream sets the route of this host's relay, which must not be changed afterwards.
func (r *relayState) setUpstream(route *relay.Route) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if was := r.upstream; was == nil || route == nil || was.HasContact != route.HasContact ||
		!slices.Equal(was.Path, route.Path) {
		r.upstream = route
		r.signalNewRoute()
	}
}

// setLeader sets the name of the leader.
func (r *relayState) setLeader(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.leaderName != name {
		r.leaderName = name
		r.signalNewRoute()
	}
}

// signalNewRoute wakes the followers. The caller holds mu.
func (r *relayState) signalNewRoute() {
	for _, f := range r.followers {
		signal(f.newRoute)
	}
}

// position returns what setUpstream and setLeader have set.
func (r *relayState) position() (upstream *relay.Route, leaderName string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.upstream, r.leaderName
}

// relayID returns the host that this one follows, or "" if it has no relay.
func (r *relayState) relayID() string {
	if upstream, _ := r.position(); upstream != nil && len(upstream.Path) > 0 {
		return upstream.Path[len(upstream.Path)-1]
	}
	return ""
}

// addFollower adds a follower, or returns nil if there are enough. A host that comes again takes
// the place of its broken link.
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

// leaderObserver is an optional interface of a Host.
type leaderObserver interface {
	// SetLeader gets the name of the host that leads, or "" if there is none. It must be quick.
	SetLeader(name string)
}

// reportLeader tells the host and the followers the name of the leader.
func (r *relayState) reportLeader(name string) {
	r.setLeader(name)
	if h, is := r.local.host.(leaderObserver); is {
		h.SetLeader(name)
	}
}
