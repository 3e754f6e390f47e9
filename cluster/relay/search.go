package relay

import "slices"

// Search is a single depth-first search of the relay tree, which looks for a relay that can accept
// another follower. It never returns the same host twice. Hosts are identified by their IDs.
type Search struct {
	options    SearchOptions
	candidates []string // a stack: the last one is asked next
	fallbacks  []string // asked once the candidates are exhausted
	isKnown    map[string]bool
}

// SearchOptions describes the host that is searching for a relay.
type SearchOptions struct {
	Self string
	// Leader is the leader's host ID, and may be empty. To keep load off the leader, the search
	// tries it as a relay only after the other candidates.
	Leader    string
	LastRelay string // the relay that just failed, which is asked last; may be empty
	// Shuffle works like rand.Shuffle. Trying the candidates in random order spreads the hosts over
	// the available relays.
	Shuffle func(n int, swap func(i, j int))
}

// NewSearch returns a search with no candidates. The caller starts it by adding the voters and
// spares.
func NewSearch(o SearchOptions) *Search {
	return &Search{options: o, isKnown: map[string]bool{o.Self: true}}
}

// Add adds candidate relays, which are tried before those that were added earlier. The caller first
// adds the voters and spares, and later the followers of each relay that turns out to be full.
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

// DropFallbacks keeps this search from falling back to the leader or to the host's previous relay.
func (s *Search) DropFallbacks() { s.fallbacks = nil }

// Next returns the next host to try as a relay. It returns false if all candidates have been tried.
func (s *Search) Next() (host string, exists bool) {
	for _, list := range []*[]string{&s.candidates, &s.fallbacks} {
		if last := len(*list) - 1; last >= 0 {
			host, *list = (*list)[last], (*list)[:last]
			return host, true
		}
	}
	return "", false
}
