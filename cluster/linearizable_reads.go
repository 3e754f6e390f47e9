package cluster

import (
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/replication"
)

// ReadIndex implements lockd.Log. It writes nothing to the log.
func (n *Node) ReadIndex(done func(index uint64, err error)) { n.replica.findReadIndex(done) }

// findReadIndex answers a read as the leader, or else asks the leader or the relay.
func (r *replica) findReadIndex(done replication.ReadDone) {
	if l, _ := r.leadership.get(); l != nil {
		r.confirmRead(l, raftadapter.ReadRequester{}, done)
	} else {
		r.router.RequestReadIndex(done)
	}
}

// confirmRead answers a read as the leader. The state has had the entries of earlier terms since
// the leadership began.
func (r *replica) confirmRead(l *leadership, asker raftadapter.ReadRequester, done replication.ReadDone) {
	index := max(r.stateIndex(), r.raft.LastCommand(l.term))
	r.raft.ConfirmLeader(l.term, asker, func(err error) { done(index, err) })
}
