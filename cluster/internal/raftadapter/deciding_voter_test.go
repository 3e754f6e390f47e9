package raftadapter

import (
	"testing"

	"github.com/hashicorp/raft"
)

// fixedLeadership is a Leadership with a fixed role and term. The members field has one letter per
// host, which is that host's ID. Uppercase letters are voters.
type fixedLeadership struct {
	state   raft.RaftState
	term    uint64
	members string
}

func (l fixedLeadership) State() raft.RaftState { return l.state }
func (l fixedLeadership) CurrentTerm() uint64   { return l.term }

func (l fixedLeadership) GetConfiguration() raft.ConfigurationFuture {
	var c raft.Configuration
	for _, id := range l.members {
		s := raft.Server{ID: raft.ServerID(id), Suffrage: raft.Nonvoter}
		if id <= 'Z' {
			s.Suffrage = raft.Voter
		}
		c.Servers = append(c.Servers, s)
	}
	return fakeConfiguration{c}
}

// A follower may commit entries as soon as it stores them, but only if it forms a majority with the
// leader. The last of the entries must also be a command from the leader's term. In every test
// case, host A sends the entries in term 5.
func TestOnlyAMajorityDecidesACommit(t *testing.T) {
	leads := func(members string) Leadership { return fixedLeadership{raft.Leader, 5, members} }
	command := []*raft.Log{{Term: 4}, {Term: 5}}
	for name, c := range map[string]struct {
		sender  Leadership
		to      raft.ServerID
		entries []*raft.Log
		want    bool
	}{
		"three voters":            {leads("ABCde"), "B", command, true},
		"two voters":              {leads("AB"), "B", command, true},
		"the leader votes alone":  {leads("Ab"), "b", command, true},
		"four voters":             {leads("ABCD"), "B", command, false},
		"a spare":                 {leads("ABCd"), "d", command, false},
		"a removed host":          {leads("AB"), "C", command, false},
		"a leader without a vote": {leads("BC"), "B", command, false},
		"no entries":              {leads("ABC"), "B", nil, false},
		"an earlier term":         {leads("ABC"), "B", command[:1], false},
		"a new configuration":     {leads("ABC"), "B", []*raft.Log{{Term: 5, Type: raft.LogConfiguration}}, false},
		"a former leader":         {fixedLeadership{raft.Follower, 5, "ABC"}, "B", command, false},
		"a later leadership":      {fixedLeadership{raft.Leader, 7, "ABC"}, "B", command, false},
	} {
		req := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ID: []byte("A")}, Term: 5, Entries: c.entries}
		if got := decidesCommit(c.sender, c.to, req); got != c.want {
			t.Errorf("%s: decidesCommit = %v, want %v", name, got, c.want)
		}
	}
}
