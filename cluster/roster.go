package cluster

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// roster keeps track of which hosts exist. Its sources are the replicated state, the Raft
// configuration and gossip. It also connects to other hosts and tells them about this one, but
// never changes the membership.
type roster struct {
	*localHost
	replica *replica
	space   *diskSpace

	port   *wire.Port               // set by Open
	gossip *gossip.Gossip           // set by Open; nil if gossip is disabled
	book   *raftadapter.AddressBook // set by Start

	isAnyDiskSlow atomic.Bool // set by watchMembers
}

// isMember reports whether a host is on the state's host list or in the Raft configuration.
func (r *roster) isMember(id string) bool {
	_, listed := r.replica.view().Host(id)
	_, configured := r.configuredServer(raft.ServerID(id))
	return listed || configured
}

// members returns all members by ID. If a host is in the Raft configuration but not on the state's
// host list, its ID is used as its name.
func (r *roster) members() map[string]state.Host {
	members := map[string]state.Host{}
	for _, s := range r.book.Configured() {
		members[string(s.ID)] = state.Host{ID: string(s.ID), Name: string(s.ID)}
	}
	for h := range r.replica.viewWithHosts().Hosts() {
		members[h.ID] = h
	}
	return members
}

// configuredServer looks up a host in the Raft configuration.
func (r *roster) configuredServer(id raft.ServerID) (s raft.Server, exists bool) {
	for _, s := range r.book.Configured() {
		if s.ID == id {
			return s, true
		}
	}
	return raft.Server{}, false
}

// voters returns the IDs of the voters in the Raft configuration.
func (r *roster) voters() (all []raft.ServerID) {
	for _, s := range r.book.Configured() {
		if s.Suffrage == raft.Voter {
			all = append(all, s.ID)
		}
	}
	return all
}

// mayBeRelayed reports whether a host is allowed to follow a relay. The host must be on the host
// list, and the format level must support relays.
func (r *roster) mayBeRelayed(id string) bool {
	view := r.replica.view()
	_, listed := view.Host(id)
	return listed && view.HasRelays()
}

// nameOf returns the name of a host, or its ID if the cluster knows no name.
func (r *roster) nameOf(id raft.ServerID) string {
	if h, listed := r.replica.view().Host(string(id)); listed {
		return h.Name
	}
	return string(id)
}

// idOf returns the ID of the named host. If no host has that name, idOf assumes that its argument
// is already an ID, and returns it unchanged.
func (r *roster) idOf(name string) string {
	if h, is := r.replica.view().HostByName(name); is {
		return h.ID
	}
	return name
}

// peer returns a host's ID and the best known address for it, in the form used in messages to other
// hosts.
func (r *roster) peer(id string) *clusterpb.Peer {
	p := &clusterpb.Peer{Host: id, Address: r.book.AddressOf(id)}
	if id == r.id() {
		p.Address = r.book.Own
	} else if h, listed := r.replica.view().Host(id); listed && p.Address == "" { // it has just joined
		p.Address = h.Address
	}
	return p
}

// hasSession reports whether the host with the given ID has a session.
func (r *roster) hasSession(id string) bool {
	view := r.replica.view()
	h, listed := view.Host(id)
	return listed && hasSession(view, h.Name)
}

// hasSession reports whether a host with this name has a session.
func hasSession(view *state.View, name string) bool {
	for s := range view.Sessions() {
		if s.Host == name {
			return true
		}
	}
	return false
}

// otherHosts returns the other hosts that gossip knows about, or nil if gossip is disabled.
func (r *roster) otherHosts() []gossip.HostDescription {
	if r.gossip == nil {
		return nil
	}
	return r.gossip.Hosts()
}

// hostState reports whether a host appears to be alive, based on gossip and on whether it has a
// session. To check many hosts, use takeCensus.
func (r *roster) hostState(id string) HostState { return r.takeCensus().hostState(id) }

// isGone reports whether a host has failed or stopped: gossip cannot reach it, and it has no
// session.
func (r *roster) isGone(id raft.ServerID) bool { return r.takeCensus().isGone(string(id)) }

// connect connects to the host with the given ID, trying all of its known addresses.
func (r *roster) connect(ctx context.Context, id string) (*wire.Client, error) {
	return r.port.ConnectHost(ctx, id, r.book.Addresses(id)...)
}

// statusTimeout is the timeout for a Status RPC to another member.
const statusTimeout = 3 * time.Second

// fetchStatus asks another member for its status.
func (r *roster) fetchStatus(ctx context.Context, id string) (*clusterpb.StatusAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	c, err := r.connect(ctx, id)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return clusterpb.NewClusterClient(c).Status(ctx, &clusterpb.StatusRequest{})
}

// probeHosts sends a Status RPC to each of the given hosts concurrently, skipping this host. The
// returned function waits for one host's probe and reports whether that host responded. It must be
// called only with hosts that were probed.
func (r *roster) probeHosts(ids []raft.ServerID) (answers func(raft.ServerID) bool) {
	type result struct {
		done        chan struct{}
		hasAnswered bool
	}
	results := map[raft.ServerID]*result{}
	for _, id := range ids {
		if string(id) != r.id() {
			res := &result{done: make(chan struct{})}
			results[id] = res
			go func() {
				defer close(res.done)
				_, err := r.fetchStatus(context.Background(), string(id))
				res.hasAnswered = err == nil
			}()
		}
	}
	return func(id raft.ServerID) bool {
		<-results[id].done
		return results[id].hasAnswered
	}
}
