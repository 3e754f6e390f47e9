package raftadapter

import "github.com/hashicorp/raft"

// With two or three voters, the leader and any other voter are a majority. The leader has an entry
// on its disk before raft sends it. So the entry is committed at the moment at which that voter has
// stored it, and the leader says so in raft's message of the entry. The voter then needs no hint,
// and applies the entry one round trip sooner.
//
// This is raft's own rule for a commit. It holds for these reasons, read in raft v1.8.0:
//
//   - raft sends only entries that StoreLogs has returned for (dispatchLogs). An early message
//     (early_entries.go) commits nothing.
//   - A follower uses the commit index of a message only if it has no later term, and after it has
//     stored the entries (appendEntries).
//   - The last entry is of the leader's term. One of an earlier term can be replaced although a
//     majority has it.
//   - The last entry is a command. So raft's latest configuration is the one that counts for it:
//     raft may send a new configuration a moment before it shows it, but appends nothing in between
//     (appendConfigurationEntry).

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
	// else it may be the configuration of a later leader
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

// withCommit returns a message for a follower with the highest commit index that the follower may
// use.
func (t *Transport) withCommit(to raft.ServerID, req *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	if t.OnCommitSent == nil || !decidesCommit(t.raft(), to, req) {
		return limitCommit(req) // also here, for followers of older versions
	}
	deciding := *req
	deciding.LeaderCommitIndex = lastIndex(req)
	t.OnCommitSent(to, deciding.LeaderCommitIndex, req.Term)
	return &deciding
}
