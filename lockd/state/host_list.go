package state

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Host is an entry in the cluster's host list, as last set by the leader. Voter status is stored in
// Raft's configuration, not here. A host that appears in neither has been removed.
type Host struct {
	ID      string // Raft server ID; 1 to 255 bytes, like Name
	Name    string // unique in the cluster
	Address string // TCP host:port; at most 255 bytes, like Gossip and Version
	Gossip  string // serf, host:port; empty: none
	Version string // lockfs version
	Durable bool   // its log is on disk, so it can be a voter

	Transient bool // the leader may remove it automatically when it is absent
}

// The maximum number of hosts, with and without relays.
const (
	maxHosts       = 1 << 14
	maxDirectHosts = 1 << 10
)

// relayLevel is the first format level with relays.
const relayLevel = 3

// HasRelays reports whether the format level lets hosts stay outside Raft's configuration and
// follow the log through a relay. Sessions are then renewed in batches, and the cluster supports
// 16,384 hosts and sessions instead of 1,024.
func (v *View) HasRelays() bool { return v.level >= relayLevel }

// hostLimit returns the maximum number of hosts at the current format level.
func (v *View) hostLimit() int {
	if v.HasRelays() {
		return maxHosts
	}
	return maxDirectHosts
}

// Hosts returns the list of the cluster's hosts, ordered by ID.
func (v *View) Hosts() iter.Seq[Host] {
	return func(yield func(Host) bool) {
		v.hosts.Values(func(h *Host) bool { return yield(*h) })
	}
}

func (v *View) HostCount() int { return v.hosts.Len() }

// Host returns the host with this ID, if it is in the list.
func (v *View) Host(id string) (Host, bool) {
	if h := v.hosts.Get(id); h != nil {
		return *h, true
	}
	return Host{}, false
}

// HostByName returns the host with this name, if it is in the list.
func (v *View) HostByName(name string) (Host, bool) {
	if id := v.hostIDs.Get(name); id != nil {
		return v.Host(*id)
	}
	return Host{}, false
}

// addHost adds a host to the host list. Its ID and name must be unused, and the list must not be
// shared with a view.
func (v *View) addHost(h Host) {
	v.hosts.Set(h.ID, h)
	v.hostIDs.Set(h.Name, h.ID)
}

// deleteHostEntry removes a host from the host list and returns it, or nil if it was not there. It
// always makes a private copy of the list, so the caller may then modify the list without affecting
// views.
func (s *State) deleteHostEntry(id string) *Host {
	v := &s.cur
	v.hosts, v.hostIDs = v.hosts.Fork(), v.hostIDs.Fork()
	s.changedParts |= partRest
	h := v.hosts.Delete(id)
	if h != nil {
		v.hostIDs.Delete(h.Name)
	}
	return h
}

// check returns Invalid for a host without an ID or name, and NameTooLong if one of its strings is
// too long.
func (h *Host) check() Code {
	switch {
	case h.ID == "" || h.Name == "":
		return Invalid
	case max(len(h.ID), len(h.Name), len(h.Address), len(h.Gossip), len(h.Version)) > maxNameLen:
		return NameTooLong
	}
	return OK
}

func hostFromProto(h *statepb.SetHost) Host {
	return Host{ID: h.Id, Name: h.Name, Address: h.Address, Gossip: h.Gossip, Version: h.Version, Durable: h.Durable,
		Transient: h.Transient}
}

func (h *Host) toProto() *statepb.SetHost {
	return &statepb.SetHost{
		Id: h.ID, Name: h.Name, Address: h.Address, Gossip: h.Gossip, Version: h.Version, Durable: h.Durable,
		Transient: h.Transient,
	}
}

// setHost adds a host to the list or replaces its entry.
func (s *State) setHost(op *statepb.SetHost) Code {
	h := hostFromProto(op)
	code := h.check()
	if other, taken := s.cur.HostByName(h.Name); code == OK && taken && other.ID != h.ID {
		code = Exists
	}
	if code == OK && s.cur.hosts.Get(h.ID) == nil && s.cur.hosts.Len() >= s.cur.hostLimit() {
		code = TooMany
	}
	if code == OK {
		s.deleteHostEntry(h.ID)
		s.cur.addHost(h)
	}
	s.emit(Change{Kind: HostSet, Host: h.ID, Name: h.Name, Code: code})
	return code
}

// removeHost removes a host from the list, if it is there.
func (s *State) removeHost(op *statepb.RemoveHost) {
	if h := s.deleteHostEntry(op.Id); h != nil {
		if h.Transient && !op.Absent {
			s.cur.dismiss(h.ID)
		}
		s.emit(Change{Kind: HostRemoved, Host: op.Id, Name: h.Name, Absent: op.Absent})
	}
}
