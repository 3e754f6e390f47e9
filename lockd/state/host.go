package state

import (
	"cmp"
	"iter"
	"slices"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Host is an entry in the list of the cluster's hosts, as the leader last set it. The votes are not part of the state but of raft's
// configuration. A host in neither was removed.
type Host struct {
	ID      string // as in raft's configuration; 1 to 255 bytes, as Name
	Name    string // unique in the cluster
	Address string // TCP, host:port; at most 255 bytes, as Gossip and Version
	Gossip  string // serf, host:port; empty: none
	Version string // of the program
	Durable bool   // its log is on disk: it may be a voter
}

// The largest length of the list, with relays and without them.
const (
	maxHosts       = 1 << 14
	maxDirectHosts = 1 << 10
)

// relayLevel is the first format level with relays.
const relayLevel = 3

// HasRelays reports whether a host on the list may be outside raft's configuration and follow a relay. Sessions are then renewed in batches,
// and the cluster has room for 16,384 hosts and sessions instead of 1,024.
func (v *View) HasRelays() bool { return v.level >= relayLevel }

// hostLimit returns the largest length of the list at the present format level.
func (v *View) hostLimit() int {
	if v.HasRelays() {
		return maxHosts
	}
	return maxDirectHosts
}

// Hosts returns the list of the cluster's hosts, ordered by ID.
func (v *View) Hosts() iter.Seq[Host] { return slices.Values(v.hosts) }

// HostCount returns the length of the list.
func (v *View) HostCount() int { return len(v.hosts) }

// Host returns the host with this ID, if it is in the list.
func (v *View) Host(id string) (Host, bool) {
	i, ok := v.findHost(id)
	if !ok {
		return Host{}, false
	}
	return v.hosts[i], true
}

// HostByName returns the host with this name, if it is in the list.
func (v *View) HostByName(name string) (Host, bool) {
	i := slices.IndexFunc(v.hosts, func(h Host) bool { return h.Name == name })
	if i < 0 {
		return Host{}, false
	}
	return v.hosts[i], true
}

func (v *View) findHost(id string) (int, bool) {
	return slices.BinarySearchFunc(v.hosts, id, func(h Host, id string) int { return cmp.Compare(h.ID, id) })
}

// check returns Invalid for a host without an ID or name, and NameTooLong if one of its strings is too long.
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
	return Host{ID: h.Id, Name: h.Name, Address: h.Address, Gossip: h.Gossip, Version: h.Version, Durable: h.Durable}
}

func (h *Host) toProto() *statepb.SetHost {
	return &statepb.SetHost{
		Id: h.ID, Name: h.Name, Address: h.Address, Gossip: h.Gossip, Version: h.Version, Durable: h.Durable,
	}
}

// setHost adds a host to the list or replaces its entry. It copies the list, because views share the old one.
func (s *State) setHost(op *statepb.SetHost) Code {
	h := hostFromProto(op)
	i, found := s.cur.findHost(h.ID)
	code := h.check()
	if other, taken := s.cur.HostByName(h.Name); code == OK && taken && other.ID != h.ID {
		code = Exists
	}
	if code == OK && !found && len(s.cur.hosts) >= s.cur.hostLimit() {
		code = TooMany
	}
	if code == OK {
		if s.cur.hosts = slices.Clone(s.cur.hosts); !found {
			s.cur.hosts = slices.Insert(s.cur.hosts, i, h)
		}
		s.cur.hosts[i] = h
		s.changedParts |= partRest
	}
	s.emit(Change{Kind: HostSet, Host: h.ID, Name: h.Name, Code: code})
	return code
}

// removeHost removes a host from the list, if it is there.
func (s *State) removeHost(op *statepb.RemoveHost) {
	i, found := s.cur.findHost(op.Id)
	if !found {
		return
	}
	name := s.cur.hosts[i].Name
	s.cur.hosts = slices.Delete(slices.Clone(s.cur.hosts), i, i+1)
	s.changedParts |= partRest
	s.emit(Change{Kind: HostRemoved, Host: op.Id, Name: name})
}
