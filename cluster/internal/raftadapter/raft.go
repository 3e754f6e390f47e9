package raftadapter

import (
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
)

// Raft is a running raft.Raft together with this package's corrections. Its methods shadow the
// library methods that are unsafe to use directly.
type Raft struct {
	*raft.Raft
	trans   *Transport
	batcher *batcher

	isTransferring atomic.Bool
	steppedAsideAt atomic.Pointer[time.Time] // nil until StepAside is called
	confirmations  confirmations

	mu      sync.Mutex
	closed  chan struct{}  // closed by Shutdown, under mu
	futures sync.WaitGroup // the goroutines of Await
}

// Components holds the state machine, stores and transport that Start needs.
type Components struct {
	Machine   raft.FSM
	Log       raft.LogStore
	Votes     *storage.VoteStore
	Snapshots raft.SnapshotStore
	Transport *Transport
}

// cachedEntries is the number of recent entries kept in memory for slightly lagging followers.
const cachedEntries = 256

// Start starts raft. The caller must close the transport after Shutdown, or if Start fails.
func Start(c *raft.Config, p Components) (*Raft, error) {
	t := p.Transport
	cache, err := raft.NewLogCache(cachedEntries, stampedLog{p.Log, t})
	if err != nil {
		return nil, err
	}
	t.appliedBefore, err = findAppliedBefore(p.Log, t.config.Mark)
	if err != nil {
		return nil, err
	}
	t.log = &logStore{cache: cache, trans: t}

	c.MaxAppendEntries = MaxAppendEntries
	votes := &voteWriter{VoteStore: p.Votes, trans: t}
	r, err := raft.NewRaft(c, p.Machine, t.log, votes, p.Snapshots, t)
	if err != nil {
		return nil, err
	}
	r.RegisterObserver(raft.NewObserver(nil, false, votes.noteRequest))
	t.start(r)
	return &Raft{
		Raft: r, trans: t, batcher: newBatcher(batchedRaft{r, t}), closed: make(chan struct{}),
		confirmations: confirmations{isProbing: map[raft.ServerID]bool{}},
	}, nil
}

// Log returns the log, for reading.
func (r *Raft) Log() raft.LogStore { return r.trans.log.cache }

// RelayedLog returns the interface for adding entries from a relay to this host's log.
func (r *Raft) RelayedLog() RelayedLog { return RelayedLog{r.trans} }

// Leader returns the current leader as far as this host knows.
func (r *Raft) Leader() Leader { return r.trans.Leader() }

// State returns this host's role. It returns Follower whenever another host is known to be the
// leader, because the raft library's own result can be stale:
//
//   - The library may have been too busy to handle a new leader's heartbeat.
//   - After StartElection, the library remains a candidate for seconds although it already follows
//     the winner.
func (r *Raft) State() raft.RaftState {
	state := r.Raft.State()
	if l := r.Leader(); state != raft.Shutdown && l.ID != "" && string(l.ID) != r.trans.book.Self {
		return raft.Follower
	}
	return state
}

// LastContact returns when this host last heard from a leader or granted a vote.
func (r *Raft) LastContact() time.Time {
	last := r.Raft.LastContact()
	if h := r.trans.missedHeartbeat.Load(); h != nil && h.at.After(last) {
		return h.at
	}
	return last
}

// LastLeaderContact returns when this host last heard from a leader, or was one. Unlike LastContact,
// it ignores granted votes, which may go to candidates that cannot win.
func (r *Raft) LastLeaderContact() time.Time {
	last := r.LastContact()
	if before := r.trans.contactBeforeVotes.Load(); before != nil && r.Leader().ID == "" {
		last = *before
	}
	if ledAt := r.trans.lastLedAt.Load(); ledAt != nil && ledAt.After(last) {
		return *ledAt
	}
	return last
}

// LastEntry returns the last entry of this host's log, or of its snapshot if that is newer.
func (r *Raft) LastEntry() (term, index uint64) {
	last := lastEntry(r.Raft)
	return last.term, last.index
}

func lastEntry(r *raft.Raft) entryID {
	stats := r.Stats()
	log, snapshot := entryInStats(stats, "last_log"), entryInStats(stats, "last_snapshot")
	if log.isBehind(snapshot) {
		return snapshot
	}
	return log
}

// isBehind reports whether a log that ends at c is less up to date than one that ends at other.
func (c entryID) isBehind(other entryID) bool {
	return c.term < other.term || (c.term == other.term && c.index < other.index)
}

// entryInStats parses an entry's index and term from the map that raft.Raft.Stats returns. For
// example, the name "last_snapshot" selects the keys last_snapshot_index and last_snapshot_term.
func entryInStats(stats map[string]string, name string) (e entryID) {
	// raft always formats these as numbers
	e.term, _ = strconv.ParseUint(stats[name+"_term"], 10, 64)
	e.index, _ = strconv.ParseUint(stats[name+"_index"], 10, 64)
	return e
}

// IsLogFailing reports whether the log is hung or unreadable, or whether the last append failed
// within the given period.
func (r *Raft) IsLogFailing(period time.Duration) bool { return r.trans.log.isFailing(period) }

// VerifyLeader returns nil if this host was the leader at some point during the call. It commits an
// entry to prove that. Raft's own VerifyLeader can succeed on a deposed leader, because it counts
// responses from spares, which have no vote, and responses to messages sent before the call.
func (r *Raft) VerifyLeader() error { return r.Await(r.Barrier(0)) }

// Snapshot takes a snapshot. It first waits for any snapshot installation to finish.
func (r *Raft) Snapshot() error {
	if takeTurn(r.trans.running, r.trans.snapshotTurn) != nil {
		return raft.ErrRaftShutdown
	}
	defer func() { <-r.trans.snapshotTurn }()
	return r.Await(r.Raft.Snapshot())
}

// Await waits for f and returns its error, or raft.ErrRaftShutdown after Shutdown. Raft leaves some
// futures unresolved when it shuts down, so calling f.Error directly could block forever.
func (r *Raft) Await(f raft.Future) error {
	done := make(chan error, 1)
	r.mu.Lock()
	select {
	case <-r.closed:
	default:
		r.futures.Go(func() { done <- f.Error() })
	}
	r.mu.Unlock()
	select {
	case err := <-done:
		return err
	case <-r.closed:
		return raft.ErrRaftShutdown
	}
}

// Shutdown unblocks all calls to Await and starts shutting down raft. A leader steps down first, so
// that raft resolves the pending futures. Shutdown waits at most the given duration for the futures
// to be resolved.
func (r *Raft) Shutdown(limit time.Duration) raft.Future {
	r.mu.Lock()
	close(r.closed)
	r.mu.Unlock()

	late, answered := time.After(limit), make(chan struct{})
	go func() {
		r.batcher.flush()
		if r.Raft.State() == raft.Leader {
			// This fails only if the disk is hung.
			_, _ = r.trans.InjectRequest(emptyRequest(r.CurrentTerm()), limit)
		}
		r.futures.Wait()
		close(answered)
	}()

	select {
	case <-answered:
	case <-late:
	}
	return r.Raft.Shutdown()
}
