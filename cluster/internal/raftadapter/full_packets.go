package raftadapter

import (
	"context"
	"time"

	"github.com/hashicorp/raft"
)

// If a host's MTU is larger than its network's, its small packets pass and its full ones vanish. As
// the leader, it would stay in office on heartbeats alone, while a single large entry blocks the log
// forever. A padded heartbeat detects this, as a padded hello does in IS-IS. It involves no disk, so
// a slow disk cannot be mistaken for it.

// paddingBytes is the size of a heartbeat's padding. It exceeds a jumbo frame, and fits into TCP's
// initial congestion window.
const paddingBytes = 10 << 10

// appendRequest mirrors raft.AppendEntriesRequest, to give access to the deprecated Leader field.
// That field holds the padding, because raft ignores it if the header has an address.
type appendRequest struct {
	raft.RPCHeader
	Term                      uint64
	Leader                    []byte
	PrevLogEntry, PrevLogTerm uint64
	Entries                   []*raft.Log
	LeaderCommitIndex         uint64
}

// echoPadding copies a heartbeat's padding into its response, so that both directions are tested.
// Nothing reads the address in a response.
func echoPadding(req *raft.AppendEntriesRequest, response any) {
	padding := (*appendRequest)(req).Leader
	if resp, ok := response.(*raft.AppendEntriesResponse); ok && len(padding) == paddingBytes {
		resp.Addr = padding
	}
}

// DoFullPacketsPass reports whether the given number of followers respond to a padded heartbeat
// within the time limit. Halfway, it sends another one, because the first may be stuck on a connection
// that a firewall has forgotten.
func (r *Raft) DoFullPacketsPass(count int, followers []raft.ServerID, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(r.trans.running, limit)
	defer cancel()
	req := raft.AppendEntriesRequest(appendRequest{RPCHeader: r.trans.header(), Term: r.CurrentTerm(), Leader: make([]byte, paddingBytes)})
	responses := make(chan raft.ServerID, 2*len(followers))
	send := func(id raft.ServerID) {
		for ctx.Err() == nil && r.trans.isLeaderIn(req.Term) {
			var resp raft.AppendEntriesResponse
			if r.trans.sendPart(id, "", &req, &resp) == nil && resp.Success {
				responses <- id
				return
			}
			r.trans.pause(maxSendPause)
		}
	}
	for _, id := range followers {
		go send(id)
	}

	halfway := time.After(limit / 2)
	responders := map[raft.ServerID]bool{}
	for len(responders) < count {
		select {
		case id := <-responses:
			responders[id] = true
		case <-halfway:
			for _, id := range followers {
				go send(id)
			}
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// StepAside makes this host a follower, and leaves it to the other voters to notice. It sends
// nothing, because a leader with the wrong MTU may have no connection left: a padded heartbeat blocks
// the one that it uses, and a new one needs full packets for its TLS handshake. StepAside returns an
// error if raft is busy for longer than the time limit, plus the time for a sync.
func (r *Raft) StepAside(term uint64, limit time.Duration) error {
	r.steppedAsideAt.Store(new(time.Now()))
	_, err := r.trans.InjectRequest(emptyRequest(term), limit+r.SyncTime())
	return err
}

// HasSteppedAside reports whether StepAside was called within the given period.
func (r *Raft) HasSteppedAside(period time.Duration) bool {
	at := r.steppedAsideAt.Load()
	return at != nil && time.Since(*at) < period
}
