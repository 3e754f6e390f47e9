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

// AddressBook tracks the possible addresses of the other hosts. It has three sources: gossip, the
// host list in the replicated state, and what each host reports about itself (NoteAddress). As a
// last resort, it uses a host's original address from the Raft configuration.
//
// Any source can be stale. When one host moves, gossip may lag behind the host list for a few
// seconds. When all hosts move, only gossip knows the new addresses. The host list is also stale
// while the log is being replayed. Callers therefore dial all of a host's addresses, and use the
// one at which the expected host responds.
type AddressBook struct {
	Self string // ID of this host
	Own  string // this host's advertised address

	raft atomic.Pointer[raft.Raft]

	mu      sync.Mutex
	sources map[string]addressSources // by host ID
}

// addressSources holds one host's address according to each source, or "" where unknown.
type addressSources struct {
	heard  string // from gossip
	listed string // from the state
	told   string // from the host itself; kept until the host list has it
}

var _ raft.ServerAddressProvider = (*AddressBook)(nil)

// Update refreshes the book from gossip and from the host list in view.
func (a *AddressBook) Update(heard []gossip.HostDescription, view *state.View) {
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
		// If gossip has forgotten an address, keep it until the host list has that address.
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

// NoteListed records a host's address from the replicated host list, without waiting for the next
// Update.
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

// NoteAddress records an address that a host has reported for itself. When a voter has moved, this
// lets the other hosts find it before the host list has its new address. Waiting for the list could
// take forever, because an election may need that voter's vote, and committing the new address may
// need that voter to store the entry.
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

// Addresses returns the possible addresses of a host, most likely first.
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
		// The check skips placeholder addresses.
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

// Configured returns the servers in the Raft configuration, or nil before raft has started.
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

// hasVote reports whether id is a voter in servers.
func hasVote(servers []raft.Server, id raft.ServerID) bool {
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

// ServerAddr implements raft.ServerAddressProvider. It packs a host's ID and all of its possible
// addresses into one string (see wire.RaftAddress). For the local host, which raft never dials, it
// returns the plain advertised address.
func (a *AddressBook) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	if string(id) == a.Self {
		return raft.ServerAddress(a.Own), nil
	}
	return wire.RaftAddress(string(id), a.Addresses(string(id))...), nil
}

// maxAddress is the maximum length of an address, in bytes.
const maxAddress = 255

// CheckAddress returns an error if an address that another host sent is malformed.
func CheckAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	number, numErr := strconv.ParseUint(port, 10, 16)
	hasValidPort := numErr == nil && number != 0
	if err != nil || !hasValidPort || len(address) > maxAddress || !isValidHost(host) {
		return fmt.Errorf("%q is not an address: expected ADDR:PORT", address[:min(len(address), maxAddress)])
	}
	return nil
}

// isValidHost reports whether the host part of an address is well formed.
func isValidHost(host string) bool {
	isOdd := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`@/\"'`, r) }
	return host != "" && !strings.ContainsFunc(host, isOdd)
}
