package raftadapter

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// raft puts up to MaxAppendEntries entries into one message, whatever their size. The transport splits it into messages of MessageBytes,
// each with an answer of its own. So a broken connection costs no more than one of them, a follower applies the first entries while the
// others are on their way, and a leader that was replaced learns it in between.

// limitCommit returns the message with a commit index of at most the last entry that it vouches for: the last one in it or, without entries, the
// one before. Between the two reads of its log and of its commit index a leader may have committed more than it sends. A follower (raft v1.8.0)
// then takes what it has up to that index for committed. If it has led before, that can be an entry that no other host has, and it would apply
// it: its state would differ from that of the others for good.
func limitCommit(r *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	last := lastIndex(r)
	if r.LeaderCommitIndex <= last {
		return r
	}
	limited := *r
	limited.LeaderCommitIndex = last
	return &limited
}

var errDiskHangs = errors.New("this host's disk does not respond; another host must lead")

// AppendEntries sends entries and waits until they are in the follower's log. If only the first of them arrive, or the others would be
// late, it cuts req.Entries down to these and returns no error. raft then sends the others, or a snapshot if that has replaced them.
func (t *Transport) AppendEntries(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	if t.diskHangs() {
		return errDiskHangs
	}
	start := time.Now()
	part, rest := cutMessage(req)
	err := t.NetworkTransport.AppendEntries(id, at, t.withCommit(id, part), resp)
	for sent := len(part.Entries); len(rest) > 0 && err == nil && resp.Success; sent += len(part.Entries) {
		part, rest = cutMessage(nextMessage(part, rest))
		var next raft.AppendEntriesResponse
		if time.Since(start) > t.timeout || t.diskHangs() || t.NetworkTransport.AppendEntries(id, at, t.withCommit(id, part), &next) != nil ||
			!next.Success && next.Term <= req.Term {
			req.Entries = req.Entries[:sent]
			return nil
		}
		*resp = next
	}
	return err
}

// cutMessage returns the message with as many of its entries as fit, at least one, and the other entries.
func cutMessage(req *raft.AppendEntriesRequest) (part *raft.AppendEntriesRequest, rest []*raft.Log) {
	bytes := 0
	for i, l := range req.Entries {
		if l != nil {
			bytes += len(l.Data)
		}
		if i > 0 && bytes > MessageBytes {
			cut := *req
			cut.Entries = req.Entries[:i]
			return &cut, req.Entries[i:]
		}
	}
	return req, nil
}

// nextMessage returns the message with the entries that follow those of the message before.
func nextMessage(before *raft.AppendEntriesRequest, entries []*raft.Log) *raft.AppendEntriesRequest {
	req, last := *before, before.Entries[len(before.Entries)-1]
	req.PrevLogEntry, req.PrevLogTerm, req.Entries = last.Index, last.Term, entries
	return &req
}

// lastIndex returns the last entry that a message vouches for: the last one in it or, without entries, the one before.
func lastIndex(r *raft.AppendEntriesRequest) uint64 { return r.PrevLogEntry + uint64(len(r.Entries)) }
