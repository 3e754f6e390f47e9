package raftadapter

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// raft handles a heartbeat beside its main goroutine, which may be busy with the disk. It changes
// term and role there, without a lock:
//
//   - If the main goroutine votes or stands in a later term at the same time, the host falls back
//     to the earlier term and follows its leader. An entry that this leader then commits with the
//     host's help is lost under the next leader.
//   - If the main goroutine waits for work as the leader, it appends the next proposal with the
//     term of the new leader. It later takes that entry for the one that the new leader has at this
//     index, and applies it: its state differs from that of the others for good.
//
// So heartbeats go through the main goroutine like all other requests. If that is busy, the
// transport answers in its place. That is safe, because the answer to a heartbeat only keeps a
// leader from stepping down.

// heartbeatWait is how long a heartbeat waits for raft.
const heartbeatWait = 50 * time.Millisecond

// heartbeat is a sign of life of a leader.
type heartbeat struct {
	leader Leader
	term   uint64
	at     time.Time
}

// SetHeartbeatHandler ignores raft's function for heartbeats.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// handleHeartbeat answers a heartbeat within heartbeatWait. A host that stores no entries answers
// with an error. Its answers might otherwise keep a leader in office that can commit nothing,
// although another majority of the voters could.
func (t *Transport) handleHeartbeat(rpc raft.RPC) {
	response, err := t.processHeartbeat(rpc.Command.(*raft.AppendEntriesRequest))
	if err == nil && t.log.isFailing(t.config.HangTime) {
		response, err = nil, errNotWritten
	}
	rpc.Respond(response, err)
}

// processHeartbeat returns raft's answer to a heartbeat, or one in its place.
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

// Leader is a host that leads, with the address that it tells. The zero value means that there is
// none.
type Leader struct {
	ID      raft.ServerID
	Address raft.ServerAddress
}

// missedLeader returns the leader of a later term than raft's, if raft was too busy to learn of it.
func (t *Transport) missedLeader() (l Leader, exists bool) {
	if h := t.missedHeartbeat.Load(); h != nil && h.term > t.raft().CurrentTerm() {
		return h.leader, true
	}
	return Leader{}, false
}

// Leader returns the leader as this host knows it.
func (t *Transport) Leader() Leader {
	if l, exists := t.missedLeader(); exists {
		return l
	}
	address, id := t.raft().LeaderWithID()
	return Leader{id, address}
}
