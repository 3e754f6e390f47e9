package relay

import "slices"

// Search is one search for a relay: it goes down the tree, and asks no host twice. Hosts are named
// by their IDs.
type Search struct {
	options    SearchOptions
	candidates []string // the next one is at the end
	fallbacks  []string // are asked when there is no candidate
	isKnown    map[string]bool
}

// SearchOptions describe the host that searches.
type SearchOptions struct {
	Self string
	// is asked after the others, to spare it the work; may be empty
	Leader    string
	LastRelay string // has just failed, and is asked last; may be empty
	// as rand.Shuffle; it spreads the hosts over the tree
	Shuffle func(n int, swap func(i, j int))
}

// NewSearch returns a search without candidates. The caller adds the roots.
func NewSearch(o SearchOptions) *Search {
	return &Search{options: o, isKnown: map[string]bool{o.Self: true}}
}

// Add adds the roots, or the followers that a full relay has named. They are asked before the
// earlier candidates.
func (s *Search) Add(hosts []string) {
	hosts = slices.Clone(hosts)
	s.options.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
	for _, h := range hosts {
		switch {
		case s.isKnown[h]:
		case h == s.options.LastRelay:
			s.fallbacks = slices.Insert(s.fallbacks, 0, h)
		case h == s.options.Leader:
			s.fallbacks = append(s.fallbacks, h)
		default:
			s.candidates = append(s.candidates, h)
		}
		s.isKnown[h] = true
	}
}

// DropReserves gives up on the leader and the last relay for this search.
func (s *Search) DropReserves() { s.fallbacks = nil }

// Next returns the next host to ask. exists is false if all were asked.
func (s *Search) Next() (host string, exists bool) {
	for _, list := range []*[]string{&s.candidates, &s.fallbacks} {
		if last := len(*list) - 1; last >= 0 {
			host, *list = (*list)[last], (*list)[:last]
			return host, true
		}
	}
	return "", false
}
