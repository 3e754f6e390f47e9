package raftadapter

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/gossip"
	"github.com/lockfs/lockfs/cluster/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// AddressBook knows the addresses of the other hosts. There are three sources for the address of a host: gossip, the list of hosts in the
// state, and the host itself, which tells it as a candidate. The one that changed last counts. Without any, the address in raft's
// configuration counts, at which the host joined.
//
// A host that moved is on the list at once, while gossip may report its old address for some seconds. If all hosts have moved, only gossip
// knows the new addresses. So hosts find each other again after their addresses changed, even all at once. The host that answers at an
// address must be the expected one (wire.RaftAddress).
type AddressBook struct {
	Self string // ID of this host
	Own  string // address of this host, as the others use it

	raft atomic.Pointer[raft.Raft]
	book atomic.Pointer[map[string]string] // addresses by host ID, from the three sources

	mu      sync.Mutex
	sources map[string]addressSources // by host ID; book follows from it
}

// addressSources are the addresses of one host, as the sources have them.
type addressSources struct {
	heard, listed string // from gossip, if the host is alive, and from the state; empty: none
	newest        string // of these two the one that changed newest, gossip's if both did; or the one that the host told since
}

var _ raft.ServerAddressProvider = (*AddressBook)(nil)

// SetRaft sets the raft whose configuration and leader the book uses.
func (a *AddressBook) SetRaft(r *raft.Raft) { a.raft.Store(r) }

// Update takes over the addresses from gossip and from the list of hosts.
func (a *AddressBook) Update(heard []gossip.Member, view *state.View) {
	a.mu.Lock()
	defer a.mu.Unlock()
	sources := map[string]addressSources{}
	for h := range view.Hosts() {
		w := a.sources[h.ID]
		sources[h.ID] = addressSources{listed: h.Address, heard: w.heard, newest: w.newest}
	}
	for _, m := range heard {
		if m.State == gossip.Alive && m.Address != "" {
			w, listed := sources[m.ID]
			if !listed {
				w.newest = a.sources[m.ID].newest
			}
			w.heard = m.Address
			sources[m.ID] = w
		}
	}
	for _, s := range a.Configured() { // a member that is not listed yet may have told its address
		id := string(s.ID)
		w, was := a.sources[id]
		if _, is := sources[id]; was && !is {
			sources[id] = addressSources{newest: w.newest}
		}
	}
	delete(sources, a.Self)
	for id, w := range sources {
		if w.listed != "" && w.listed != a.sources[id].listed {
			w.newest = w.listed
		}
		if w.heard != "" && w.heard != a.sources[id].heard {
			w.newest = w.heard
		}
		sources[id] = w
	}
	a.sources = sources
	a.publish()
}

// publish updates book from sources. The caller holds mu.
func (a *AddressBook) publish() {
	book := map[string]string{}
	for id, w := range a.sources {
		book[id] = w.newest
	}
	a.book.Store(&book)
}

// noteAddress takes over the address that a candidate tells. So the others find a voter that moved even when no leader can list it and
// gossip does not reach them. Its vote may be the one that an election needs.
func (a *AddressBook) noteAddress(id, address string) {
	if id == a.Self || a.AddressOf(id) == address || CheckAddress(address) != nil ||
		!slices.ContainsFunc(a.Configured(), func(s raft.Server) bool { return string(s.ID) == id }) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	w := a.sources[id]
	w.newest = address
	a.sources[id] = w
	a.publish()
}

// AddressOf returns the address of a host, or "" if none is known.
func (a *AddressBook) AddressOf(id string) string {
	if at := (*a.book.Load())[id]; at != "" {
		return at
	}
	for _, s := range a.Configured() {
		if string(s.ID) == id && CheckAddress(string(s.Address)) == nil { // else it is a placeholder
			return string(s.Address)
		}
	}
	return ""
}

// Others returns every known address of the other hosts.
func (a *AddressBook) Others() []string {
	all := slices.Collect(maps.Values(*a.book.Load()))
	for _, s := range a.Configured() {
		if string(s.ID) != a.Self && CheckAddress(string(s.Address)) == nil {
			all = append(all, string(s.Address))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Configured returns the members in raft's configuration.
func (a *AddressBook) Configured() []raft.Server {
	r := a.raft.Load()
	if r == nil {
		return nil
	}
	f := r.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return f.Configuration().Servers
}

// isVoter reports whether a host has a vote in raft's configuration.
func (a *AddressBook) isVoter(id raft.ServerID) bool {
	return slices.ContainsFunc(a.Configured(), func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

// term returns raft's term, or 0 before raft has started.
func (a *AddressBook) term() uint64 {
	if r := a.raft.Load(); r != nil {
		return r.CurrentTerm()
	}
	return 0
}

// Leader is the host that raft takes for the leader, with the address that this host tells. The zero value means that there is none.
type Leader struct {
	ID      raft.ServerID
	Address raft.ServerAddress
}

// Leader returns the leader as raft knows it.
func (a *AddressBook) Leader() Leader {
	r := a.raft.Load()
	if r == nil {
		return Leader{}
	}
	address, id := r.LeaderWithID()
	return Leader{id, address}
}

// changesTerm reports whether a heartbeat of a term would make this host begin that term, or end its candidature or leadership.
func (a *AddressBook) changesTerm(term uint64) bool {
	r := a.raft.Load()
	return r != nil && (r.State() != raft.Follower || r.CurrentTerm() < term)
}

// isLeader reports whether raft takes this host for the leader.
func (a *AddressBook) isLeader() bool {
	r := a.raft.Load()
	return r != nil && r.State() == raft.Leader
}

// ServerAddr returns the address to which raft's transport sends a message. For this host it returns the address that the others are told;
// nothing is ever sent to it.
func (a *AddressBook) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	if string(id) == a.Self {
		return raft.ServerAddress(a.Own), nil
	}
	if at := a.AddressOf(string(id)); at != "" {
		return wire.RaftAddress(string(id), at), nil
	}
	return "", fmt.Errorf("the address of host %s is not known", id)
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
