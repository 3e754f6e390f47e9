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

// Extend returns the route to a host that follows the relay at the end of r.
func (r Route) Extend(host string) Route {
	return Route{Path: append(slices.Clip(r.Path), host), HasContact: r.HasContact}
}

// Admits reports whether the given host may join the tree below the relay at the end of r, by
// following either that relay or one of its followers.
func (r Route) Admits(host string) bool { return r.HasContact && r.canReach(host) }

// canReach reports whether host can be attached at the end of the route without creating a cycle or
// exceeding maxDepth.
func (r Route) canReach(host string) bool {
	return len(r.Path) <= maxDepth && !slices.Contains(r.Path, host)
}

// CountKnown returns how many entries at the start of a relay's message a host already has, and
// must skip. The committed argument is the host's commit index. The arguments first and count are
// the index of the message's first entry and its number of entries. The second result is false if
// there is a gap between the host's log and the message.
func CountKnown(committed, first uint64, count int) (known int, follows bool) {
	if first > committed+1 {
		return 0, false
	}
	return int(min(committed+1-first, uint64(count))), true
}
