package cluster

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// replica is this host's copy of the log and the state. It also holds raft and the other components
// that handle an entry from the time it is proposed until it is applied. Node.Start sets the first
// group of fields.
type replica struct {
	*localHost

	machine    *replication.StateMachine
	expirer    *replication.SessionExpirer
	router     *replication.EntryRouter
	raft       *raftadapter.Raft
	trans      *raftadapter.Transport
	hints      *raftadapter.CommitHinter
	relayedLog raftadapter.RelayedLog

	checkpoints      checkpointList
	leadership       leadershipState
	appliedWaiters   replication.AppliedWaiters
	hostsAtLogEnd    atomic.Pointer[state.View] // see viewWithHosts
	renewals, leases atomic.Uint64              // see relay.Progress
	committed        atomic.Uint64              // see replication.FeedSender.Committed
}

// view returns the state as this host has applied it so far.
func (r *replica) view() *state.View { return r.machine.View() }

// stateIndex returns the index of the last entry that changed this host's state.
func (r *replica) stateIndex() uint64 { return r.view().Index() }

// leaderIndex returns the index of the last entry that the leader is known to have applied to the
// replicated state.
func (r *replica) leaderIndex() uint64 { return max(r.stateIndex(), r.router.LeaderIndex()) }

func (r *replica) leader() raftadapter.Leader { return r.raft.Leader() }

// logEnd identifies the last entry of a log.
type logEnd struct{ term, index uint64 }

// logEnd returns the last entry of this host's log, or of its snapshot if that is newer.
func (r *replica) logEnd() (end logEnd) {
	end.term, end.index = r.raft.LastEntry()
	return end
}

// proposeAndWait proposes a command as the leader, and waits until it is applied or leadership
// ends. It deliberately takes no context. Its callers make membership changes one at a time, and
// each change must see the result of the previous one.
func (r *replica) proposeAndWait(c *statepb.Command) error {
	done := make(chan error, 1)
	if err := r.router.ProposeAsLeader(state.EncodeEntry([]*statepb.Command{c}), func(err error) { done <- err }); err != nil {
		return err
	}
	select {
	case err := <-done:
		return err
	case <-r.stop:
		return replication.ErrClosed
	}
}

// explainProposalError returns an error that wraps both storage.ErrNoSpace and err if the disk is
// full. Otherwise it returns err unchanged.
func (r *replica) explainProposalError(err error) error {
	if r.data.FullError() != nil {
		return fmt.Errorf("%w: %w", storage.ErrNoSpace, err)
	}
	return err
}

func (r *replica) renewLease(session uint64, stamp int64) {
	r.leases.Add(1)
	r.host.RenewLease(session, stamp)
}

// EntriesAfter returns the entries in the range (index, last] that contain commands.
func (n *Node) EntriesAfter(index, last uint64) (list []Entry, err error) {
	return n.replica.entriesAfter(index, last)
}

func (r *replica) entriesAfter(index, last uint64) (list []Entry, err error) {
	for i := index + 1; i <= last; i++ {
		var l raft.Log
		switch err := r.data.Log.GetLog(i, &l); {
		case errors.Is(err, raft.ErrLogNotFound):
			return nil, fmt.Errorf("lockfs: read the entries from %d to %d: %w", index+1, last, errCompacted)
		case err != nil:
			return nil, fmt.Errorf("lockfs: read entry %d: %w", i, err)
		case l.Type == raft.LogCommand:
			list = append(list, Entry{i, l.Data})
		}
	}
	return list, nil
}

// errCompacted is returned by Node.EntriesAfter if some entries in the range have been compacted
// into a snapshot.
var errCompacted = errors.New("a snapshot has replaced them")

// findHostID returns the ID of the member with the given name.
func (r *replica) findHostID(name string) (id string, isListed bool) {
	h, isListed := r.view().HostByName(name)
	return h.ID, isListed
}
