package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// roster knows which hosts there are, from the state, raft's configuration and gossip. It connects
// to them, and describes this host to them. It does not change the members.
type roster struct {
	*localHost
	replica *replica
	space   *diskSpace

	port   *wire.Port               // set by Open
	gossip *gossip.Gossip           // set by Open; nil: this host takes no part in gossip
	book   *raftadapter.AddressBook // set by Start
}

// isMember reports whether a host is on the list or in raft's configuration.
func (r *roster) isMember(id string) bool {
	_, listed := r.replica.view().Host(id)
	_, configured := r.configuredServer(raft.ServerID(id))
	return listed || configured
}

// members returns all members by ID: the hosts on the list, and those in raft's configuration, of
// which only the ID may be known.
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

// configuredServer returns a host as raft's configuration has it.
func (r *roster) configuredServer(id raft.ServerID) (s raft.Server, exists bool) {
	for _, s := range r.book.Configured() {
		if s.ID == id {
			return s, true
		}
	}
	return raft.Server{}, false
}

// voters returns the hosts that have a vote.
func (r *roster) voters() (all []raft.ServerID) {
	for _, s := range r.book.Configured() {
		if s.Suffrage == raft.Voter {
			all = append(all, s.ID)
		}
	}
	return all
}

// mayBeRelayed reports whether a host is a member of the cluster even if it is outside raft's
// configuration.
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

// idOf returns the ID of the host with this name. If there is none, the name may be an ID, and idOf
// returns it.
func (r *roster) idOf(name string) string {
	if h, is := r.replica.view().HostByName(name); is {
		return h.ID
	}
	return name
}

// peer returns a host with its address.
func (r *roster) peer(id string) *clusterpb.Peer {
	p := &clusterpb.Peer{Host: id, Address: r.book.AddressOf(id)}
	if id == r.id() {
		p.Address = r.book.Own
	} else if h, listed := r.replica.view().Host(id); listed && p.Address == "" { // it has just joined
		p.Address = h.Address
	}
	return p
}

// hasSession reports whether a host has a session.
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

// otherHosts returns what gossip knows of the other hosts.
func (r *roster) otherHosts() []gossip.Member {
	if r.gossip == nil {
		return nil
	}
	return r.gossip.Members()
}

// hostState returns the state of a host, from gossip and its session.
func (r *roster) hostState(id string) HostState { return r.takeCensus().hostState(id) }

// isGone reports whether another host seems to be gone.
func (r *roster) isGone(id raft.ServerID) bool { return r.takeCensus().isGone(string(id)) }

// connect connects to the host with an ID, wherever it is.
func (r *roster) connect(ctx context.Context, id string) (*wire.Client, error) {
	return r.port.ConnectHost(ctx, id, r.book.Addresses(id)...)
}

// statusTimeout limits the wait for the status of another member.
const statusTimeout = 3 * time.Second

// fetchStatus asks another member for its status.
func (r *roster) fetchStatus(ctx context.Context, id string) (*clusterpb.StatusAnswer, error) {
	return r.requestStatus(ctx, id, &clusterpb.StatusRequest{})
}

func (r *roster) requestStatus(ctx context.Context, id string, request *clusterpb.StatusRequest) (*clusterpb.StatusAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	c, err := r.connect(ctx, id)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return clusterpb.NewClusterClient(c).Status(ctx, request)
}

// probeHosts asks some hosts for their status, all at once. It leaves out this host. The returned
// function waits for the result of one of the asked hosts, and reports whether that host has
// answered.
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
