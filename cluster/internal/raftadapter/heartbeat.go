package raftadapter

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// Raft normally handles heartbeats outside its main goroutine, which may be blocked on the disk.
// That fast path changes the term and role without locking, which causes two races:
//
//   - If the main goroutine is voting or campaigning in a later term, the host falls back to the
//     earlier term and follows its leader. An entry that this leader then commits with the host's
//     help is lost under the next leader.
//   - If the main goroutine is waiting for work as the leader, it appends the next proposal with
//     the new leader's term. It later mistakes that entry for the new leader's entry at the same
//     index and applies it, so its state diverges permanently.
//
// Heartbeats therefore go through the main goroutine like all other requests. If that goroutine is
// busy, the transport responds on its behalf. This is safe, because a heartbeat response only keeps
// the leader from stepping down.

// heartbeatWait is how long raft gets to handle a heartbeat. After that, the transport responds on
// raft's behalf.
const heartbeatWait = 50 * time.Millisecond

// heartbeat records the sender, term and arrival time of a leader's heartbeat.
type heartbeat struct {
	leader Leader
	term   uint64
	at     time.Time
}

// SetHeartbeatHandler discards raft's fast-path heartbeat handler, which races with raft's main
// goroutine.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// handleHeartbeat responds to a heartbeat within heartbeatWait. It responds with an error if this
// host cannot store entries, so that the leader does not count this host toward its quorum. A
// leader that cannot commit then steps down, and the other voters can elect a working one.
func (t *Transport) handleHeartbeat(rpc raft.RPC) {
	req := rpc.Command.(*raft.AppendEntriesRequest)
	response, err := t.processHeartbeat(req)
	echoPadding(req, response)
	if err == nil && t.log.isFailing(t.config.HangTime) {
		response, err = nil, errNotWritten
	}
	rpc.Respond(response, err)
}

// processHeartbeat returns raft's response to a heartbeat. If raft is too busy to respond,
// processHeartbeat records the heartbeat and builds the response on raft's behalf.
func (t *Transport) processHeartbeat(req *raft.AppendEntriesRequest) (response any, err error) {
	if err := t.validateRequest(req); err != nil {
		return nil, err
	}

	response, err = t.InjectRequest(req, heartbeatWait)
	if !errors.Is(err, ErrClosed) || t.running.Err() != nil {
		return response, err
	}

	term := t.raft().CurrentTerm()
	if h := t.missedHeartbeat.Load(); h != nil {
		term = max(term, h.term)
	}
	if req.Term >= term {
		t.missedHeartbeat.Store(&heartbeat{Leader{raft.ServerID(req.ID), raft.ServerAddress(req.Addr)}, req.Term, time.Now()})
	}
	return &raft.AppendEntriesResponse{RPCHeader: t.header(), Term: max(term, req.Term), Success: req.Term >= term}, nil
}

// Leader identifies the leader and the address that it advertises. The zero value means that there
// is no leader.
type Leader struct {
	ID      raft.ServerID
	Address raft.ServerAddress
}

// missedLeader returns a new leader that the transport has heard from but raft has not, if any. The
// transport saves a heartbeat when raft is too busy to handle it. The sender of that heartbeat is
// returned only if its term is later than raft's.
func (t *Transport) missedLeader() (l Leader, exists bool) {
	if h := t.missedHeartbeat.Load(); h != nil && h.term > t.raft().CurrentTerm() {
		return h.leader, true
	}
	return Leader{}, false
}

// Leader returns the current leader as far as this host knows, even if raft has been too busy to
// learn of it.
func (t *Transport) Leader() Leader {
	if l, exists := t.missedLeader(); exists {
		return l
	}
	address, id := t.raft().LeaderWithID()
	return Leader{id, address}
}
