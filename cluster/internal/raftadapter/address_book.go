package raftadapter

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// AddressBook knows where the other hosts may be. There are three sources for the address of a
// host: gossip, the list of hosts in the state, and the host itself (NoteAddress).
// Without any, the address in raft's configuration counts, at which the host joined.
//
// No source is always right. A host that moved is on the list at once, while gossip may report its
// old address for some seconds. If all hosts have moved, only gossip knows the new addresses, and
// the list goes through old ones while the log is applied again. So the book does not choose. All
// addresses are dialed, and the one counts at which the expected host answers.
type AddressBook struct {
	Self string // ID of this host
	Own  string // address of this host, as the others use it

	raft atomic.Pointer[raft.Raft]

	mu      sync.Mutex
	sources map[string]addressSources // by host ID
}

// addressSources are the addresses of one host. An empty one is not known.
type addressSources struct {
	heard  string // from gossip
	listed string // from the state
	told   string // from the host itself, until it is listed
}

var _ raft.ServerAddressProvider = (*AddressBook)(nil)

// Update takes over the addresses from gossip and from the list of hosts.
func (a *AddressBook) Update(heard []gossip.Member, view *state.View) {
	sources := map[string]addressSources{}
	for h := range view.Hosts() {
		sources[h.ID] = addressSources{listed: h.Address}
	}
	for _, m := range heard {
		if s := sources[m.ID]; m.State == gossip.Alive && CheckAddress(m.Address) == nil {
			s.heard = m.Address
			sources[m.ID] = s
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for id, was := range a.sources {
		s, isKnown := sources[id]
		if !isKnown && !a.isConfigured(raft.ServerID(id)) {
			continue
		}
		// gossip has lost the host before it was listed there
		if s.heard == "" && was.heard != s.listed {
			s.heard = was.heard
		}
		if was.told != s.listed {
			s.told = was.told
		}
		sources[id] = s
	}
	delete(sources, a.Self)
	a.sources = sources
}

// NoteListed takes over the address of one host from the list, until the next Update.
func (a *AddressBook) NoteListed(h state.Host) {
	if h.ID == a.Self {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.sources[h.ID]
	s.listed = h.Address
	a.sources[h.ID] = s
}

// NoteAddress records the address that a host tells of itself. In this way the others find a voter
// that has moved, before the list of hosts has its new address. That is needed because an election
// may depend on its vote, and the entry that lists the new address may depend on its log.
func (a *AddressBook) NoteAddress(id, address string) {
	if id == a.Self || CheckAddress(address) != nil || !a.isConfigured(raft.ServerID(id)) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if s := a.sources[id]; s.listed != address {
		s.told = address
		a.sources[id] = s
	}
}

// Addresses returns the addresses at which a host may be, the most likely one first.
func (a *AddressBook) Addresses(id string) (list []string) {
	a.mu.Lock()
	s := a.sources[id]
	a.mu.Unlock()
	for _, address := range []string{s.heard, s.told, s.listed} {
		if address != "" && !slices.Contains(list, address) {
			list = append(list, address)
		}
	}
	if len(list) > 0 {
		return list
	}
	for _, s := range a.Configured() {
		// else it is a placeholder
		if string(s.ID) == id && CheckAddress(string(s.Address)) == nil {
			return []string{string(s.Address)}
		}
	}
	return nil
}

// AddressOf returns the most likely address of a host, or "" if none is known.
func (a *AddressBook) AddressOf(id string) string { return cmp.Or(a.Addresses(id)...) }

// Others returns every known address of the other hosts.
func (a *AddressBook) Others() (all []string) {
	for _, s := range a.Configured() {
		if string(s.ID) != a.Self && CheckAddress(string(s.Address)) == nil {
			all = append(all, string(s.Address))
		}
	}
	a.mu.Lock()
	for _, s := range a.sources {
		all = append(all, s.heard, s.told, s.listed)
	}
	a.mu.Unlock()
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(address string) bool { return address == "" })
}

// Configured returns the members in raft's configuration. There are none before raft has started.
func (a *AddressBook) Configured() []raft.Server {
	r := a.raft.Load()
	if r == nil {
		return nil
	}
	return r.GetConfiguration().Configuration().Servers
}

func (a *AddressBook) isConfigured(id raft.ServerID) bool {
	return slices.ContainsFunc(a.Configured(), func(s raft.Server) bool { return s.ID == id })
}

// hasVote reports whether a host is one of the voters among some servers.
func hasVote(servers []raft.Server, id raft.ServerID) bool {
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

// ServerAddr returns the address to which raft's transport sends a message. For this host it
// returns the address that the others are told; nothing is ever sent to it.
func (a *AddressBook) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	if string(id) == a.Self {
		return raft.ServerAddress(a.Own), nil
	}
	return wire.RaftAddress(string(id), a.Addresses(string(id))...), nil
}

// maxAddress is the most bytes of an address.
const maxAddress = 255

// CheckAddress returns an error if an address that another host sent is malformed.
func CheckAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	number, numErr := strconv.ParseUint(port, 10, 16)
	isOdd := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`@/\"'`, r) }
	if err != nil || numErr != nil || number == 0 || host == "" || len(address) > maxAddress || strings.IndexFunc(host, isOdd) >= 0 {
		return fmt.Errorf("%q is not an address: expected ADDR:PORT", address[:min(len(address), maxAddress)])
	}
	return nil
}
