package cluster

import (
	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/lockd/state"
)

// census is a point-in-time index of what gossip and the replicated state say about all hosts.
// Building it takes time proportional to the number of hosts; each lookup then takes constant time.
type census struct {
	roster       *roster
	view         *state.View
	descriptions map[string]gossip.HostDescription // by host ID
	sessions     map[string]uint64                 // newest session ID, by host name
}

func (r *roster) takeCensus() *census {
	others := r.otherHosts()
	c := &census{
		roster: r, view: r.replica.view(), descriptions: make(map[string]gossip.HostDescription, len(others)),
		sessions: make(map[string]uint64, len(others)),
	}
	for _, m := range others {
		c.descriptions[m.ID] = m
	}
	for s := range c.view.Sessions() {
		c.sessions[s.Host] = s.ID
	}
	return c
}

var gossipStates = map[gossip.State]HostState{gossip.Alive: StateAlive, gossip.Failed: StateFailed, gossip.Left: StateLeft}

// hostState reports whether a host appears to be alive, based on gossip and on whether it has a
// session.
func (c *census) hostState(id string) HostState {
	if id == c.roster.id() {
		return StateAlive
	}
	state := StateFailed
	if m, found := c.descriptions[id]; found {
		state = gossipStates[m.State]
	}
	if h, listed := c.view.Host(id); state == StateAlive || !listed || c.sessions[h.Name] == 0 {
		return state
	}
	if c.roster.gossip == nil {
		return StateAlive
	}
	return StateSuspect
}

// isGone reports whether a host has failed or stopped: gossip cannot reach it, and it has no
// session.
func (c *census) isGone(id string) bool {
	state := c.hostState(id)
	return state == StateFailed || state == StateLeft
}

// votePreferenceOf returns a host's vote preference and zone, as published by gossip.
func (c *census) votePreferenceOf(id string) (VotePreference, string) {
	if id == c.roster.id() {
		return c.roster.config.Vote, c.roster.config.Zone
	}
	if m, found := c.descriptions[id]; found {
		return VotePreference(m.Vote), m.Zone
	}
	return VoteIfNeeded, ""
}

// isWitness reports whether a host is a witness, as far as gossip knows.
func (c *census) isWitness(id string) bool {
	if id == c.roster.id() {
		return c.roster.config.Witness
	}
	return c.descriptions[id].Witness
}
