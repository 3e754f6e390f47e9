package cluster

import (
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/replication"
)

// ReadIndex implements lockd.Log. It finds the read index and passes it to the callback. A read is
// linearizable once this host has applied the log up to that index. ReadIndex writes nothing to the
// log.
func (n *Node) ReadIndex(done func(index uint64, err error)) {
	if n.IsQuarantined() {
		done(0, ErrQuarantined)
		return
	}
	n.replica.findReadIndex(done)
}

// findReadIndex determines the index for a linearizable read: locally on the leader, and otherwise
// by asking the leader or this host's relay.
func (r *replica) findReadIndex(done replication.ReadDone) {
	if l, _ := r.leadership.get(); l != nil {
		r.confirmRead(l, raftadapter.ReadRequester{}, done)
	} else {
		r.router.RequestReadIndex(done)
	}
}

// confirmRead runs on the leader and determines the index for a linearizable read. It passes the
// index to the callback once a majority has confirmed that this host is still the leader.
//
// The index is at least that of the last entry applied here. It therefore covers all entries from
// earlier terms, because this host applied them before it started leading.
func (r *replica) confirmRead(l *leadership, asker raftadapter.ReadRequester, done replication.ReadDone) {
	// Include the last stored command, because a follower can apply it before the leader does.
	index := max(r.stateIndex(), r.raft.LastCommand(l.term))
	r.raft.ConfirmLeader(l.term, asker, func(err error) { done(index, err) })
}
