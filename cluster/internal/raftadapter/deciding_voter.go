package raftadapter

import "github.com/hashicorp/raft"

// With two or three voters, the leader and any one other voter form a majority. The leader has an
// entry on disk before raft sends it, so the entry is committed as soon as that voter has stored
// it. The leader says so in the message that carries the entry. The voter then needs no hint, and
// applies the entry one round trip sooner.
//
// This is Raft's normal commit rule. It holds for these reasons, verified in raft v1.8.0:
//
//   - Raft sends only entries for which StoreLogs has returned (dispatchLogs). An early message
//     (early_entries.go) commits nothing.
//   - A follower uses a message's commit index only if it has no later term, and only after it has
//     stored the entries (appendEntries).
//   - The last entry must be from the leader's term. An entry from an earlier term can be
//     overwritten even if a majority has it.
//   - The last entry must be a command, so that raft's latest configuration is the one that applies
//     to it. Raft may send a new configuration just before GetConfiguration shows it, but appends
//     nothing in between (appendConfigurationEntry).

// decidesCommit reports whether the entries of a message are committed as soon as its receiver has
// stored them.
func decidesCommit(r Leadership, to raft.ServerID, req *raft.AppendEntriesRequest) bool {
	if len(req.Entries) == 0 {
		return false
	}
	if last := req.Entries[len(req.Entries)-1]; last == nil || last.Term != req.Term || last.Type != raft.LogCommand {
		return false
	}

	f := r.GetConfiguration()
	// If this host is no longer the leader in req's term, f may be a later leader's configuration.
	if f.Error() != nil || r.State() != raft.Leader || r.CurrentTerm() != req.Term {
		return false
	}

	voters, copies := 0, 0
	for _, s := range f.Configuration().Servers {
		if s.Suffrage == raft.Voter {
			voters++
			if s.ID == to || string(s.ID) == string(req.ID) {
				copies++
			}
		}
	}
	return copies > voters/2
}

// withCommit returns req with its commit index set to the highest value that the given follower can
// safely use.
func (t *Transport) withCommit(to raft.ServerID, req *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	if t.OnCommitSent == nil || !decidesCommit(t.raft(), to, req) {
		return limitCommit(req) // the receiver does this too
	}
	deciding := *req
	deciding.LeaderCommitIndex = lastIndex(req)
	t.OnCommitSent(to, deciding.LeaderCommitIndex, req.Term)
	return &deciding
}
