package relay

import "slices"

// maxDepth is the maximum number of relays between a host and the leader. A host that loses its
// relay keeps its own followers, and may reattach deeper in the tree. Followers that end up too
// deep then look for other relays themselves.
const maxDepth = 8

// Route is the path from the leader to a relay.
type Route struct {
	Path       []string // host IDs, from a voter or spare down to the relay
	HasContact bool     // every hop from the leader to the relay is working
}

// Extend returns a copy of r with one more hop, from the last relay in r to the given host.
func (r Route) Extend(host string) Route {
	return Route{Path: append(slices.Clip(r.Path), host), HasContact: r.HasContact}
}

// Admits reports whether the given host may follow the last relay in r, directly or indirectly. The
// route must be working, must not be too long, and must not already contain the host.
func (r Route) Admits(host string) bool { return r.HasContact && r.canReach(host) }

// canReach reports whether the given host can be appended to this chain of relays without creating
// a cycle or exceeding maxDepth.
func (r Route) canReach(host string) bool {
	return len(r.Path) <= maxDepth && !slices.Contains(r.Path, host)
}

// CountKnown returns how many entries a host must skip at the start of a relay's message, because
// it already has them. It takes the host's commit index, the index of the message's first entry,
// and the number of entries in the message. The second result is false if there is a gap between
// the host's log and the message.
func CountKnown(committed, first uint64, count int) (known int, follows bool) {
	if first > committed+1 {
		return 0, false
	}
	return int(min(committed+1-first, uint64(count))), true
}
