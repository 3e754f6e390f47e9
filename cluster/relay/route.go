package relay

import "slices"

// maxDepth is the most relays between a host and the leader. A host that loses its relay keeps its
// own followers and looks for a free place, which may be deeper in the tree. Followers that get too
// deep by this look for other relays themselves.
const maxDepth = 8

// Route is the way from the leader to a relay.
type Route struct {
	Path       []string // IDs of the hosts from a root down to the relay
	HasContact bool     // each of them hears the one before, and the root hears the leader
}

// Extend returns the route of a host that follows the relay.
func (r Route) Extend(host string) Route {
	return Route{Path: append(slices.Clip(r.Path), host), HasContact: r.HasContact}
}

// Admits reports whether a host may begin to follow the relay, or one of the relay's followers.
func (r Route) Admits(host string) bool { return r.HasContact && r.canReach(host) }

// canReach reports whether the route can lead to a host without a cycle, and without getting too
// long.
func (r Route) canReach(host string) bool {
	return len(r.Path) <= maxDepth && !slices.Contains(r.Path, host)
}

// CountKnown returns how many entries of a message a host must skip, because it has them. The
// message has count entries from the index first on. follows is false if entries are missing
// between the host's last committed entry and the message.
func CountKnown(committed, first uint64, count int) (known int, follows bool) {
	if first > committed+1 {
		return 0, false
	}
	return int(min(committed+1-first, uint64(count))), true
}
