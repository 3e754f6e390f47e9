package replication

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// raft puts up to MaxAppendEntries entries into one message, whatever their size. The transport splits it into messages of messageBytes,
// each with an answer of its own. So a broken connection costs no more than one of them, a follower applies the first entries while the
// others are on their way, and a leader that was replaced learns it in between.

// limitCommit returns the message with a commit index of at most the last entry that it vouches for: the last one in it or, without entries, the
// one before. Between the two reads of its log and of its commit index a leader may have committed more than it sends. A follower (raft v1.8.0)
// then takes what it has up to that index for committed. If it has led before, that can be an entry that no other host has, and it would apply
// it: its state would differ from that of the others for good.
func limitCommit(r *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	last := r.PrevLogEntry + uint64(len(r.Entries))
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
		if time.Since(start) > TransportTimeout || t.diskHangs() || t.NetworkTransport.AppendEntries(id, at, t.withCommit(id, part), &next) != nil ||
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
		if i > 0 && bytes > messageBytes {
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

// AppendEntriesPipeline returns a connection on which the next message is sent before the last one is answered.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, at raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.NetworkTransport.AppendEntriesPipeline(id, at)
	if err != nil {
		return nil, err
	}
	return &pipeline{AppendPipeline: p, trans: t, to: id}, nil
}

// pipeline has at most two messages in flight. After a refused message raft (v1.8.0) takes no further answers, but may still send. That
// would block forever, so pipeline returns an error. When a message is sent, the message before the last was answered, and raft has that
// answer.
type pipeline struct {
	raft.AppendPipeline
	trans            *Transport
	to               raft.ServerID
	last, beforeLast raft.AppendFuture
}

var errRefused = errors.New("the follower has refused entries before these")

// AppendEntries sends entries. The answers come through Consumer, one for each message that they took.
func (p *pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	part, rest := cutMessage(req)
	sent, err := p.send(part, resp)
	for len(rest) > 0 && err == nil {
		part, rest = cutMessage(nextMessage(part, rest))
		sent, err = p.send(part, new(raft.AppendEntriesResponse))
	}
	return sent, err
}

func (p *pipeline) send(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if p.trans.diskHangs() {
		return nil, errDiskHangs
	}
	if f := p.beforeLast; f != nil && (f.Error() != nil || !f.Response().Success) {
		return nil, errRefused
	}
	f, err := p.AppendPipeline.AppendEntries(p.trans.withCommit(p.to, req), resp)
	p.beforeLast, p.last = p.last, f
	return f, err
}
