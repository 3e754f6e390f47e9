package raftadapter

import (
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Raft is a running raft with its corrections. Its methods hide those of raft that must not be used
// as they are.
type Raft struct {
	*raft.Raft
	trans *Transport

	isTransferring atomic.Bool
	confirmations  confirmations

	mu      sync.Mutex
	closed  chan struct{}  // closed by Shutdown, under mu
	futures sync.WaitGroup // the goroutines of Await
}

// Components are what a Raft is made of.
type Components struct {
	Machine   raft.FSM
	Log       raft.LogStore
	Votes     raft.StableStore
	Snapshots raft.SnapshotStore
	Transport *Transport
}

// cachedEntries is how many entries are cached for followers that lag a little.
const cachedEntries = 256

// Start starts a raft. The caller must close the transport after Shutdown, or after an error.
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
	r, err := raft.NewRaft(c, p.Machine, t.log, timedVotes{p.Votes, t.log}, p.Snapshots, t)
	if err != nil {
		return nil, err
	}
	t.start(r)
	return &Raft{Raft: r, trans: t, closed: make(chan struct{}), confirmations: confirmations{isProbing: map[raft.ServerID]bool{}}}, nil
}

// Log returns the log, for reading.
func (r *Raft) Log() raft.LogStore { return r.trans.log.cache }

// RelayedLog returns the way by which a relay's entries get into the log.
func (r *Raft) RelayedLog() RelayedLog { return RelayedLog{r.trans} }

// Leader returns the leader as this host knows it.
func (r *Raft) Leader() Leader { return r.trans.Leader() }

// State returns the role of this host. The host counts as a follower whenever it knows of another
// leader, although raft may say otherwise. raft may be too busy to learn of that leader, and after
// StartElection it stays a candidate for seconds although it follows the winner.
func (r *Raft) State() raft.RaftState {
	state := r.Raft.State()
	if l := r.Leader(); state != raft.Shutdown && l.ID != "" && string(l.ID) != r.trans.book.Self {
		return raft.Follower
	}
	return state
}

// LastContact returns when this host last heard of a leader or gave a vote.
func (r *Raft) LastContact() time.Time {
	last := r.Raft.LastContact()
	if h := r.trans.missedHeartbeat.Load(); h != nil && h.at.After(last) {
		return h.at
	}
	return last
}

// LastLeaderContact is LastContact without the votes, which may go to candidates that cannot win.
func (r *Raft) LastLeaderContact() time.Time {
	if before := r.trans.contactBeforeVotes.Load(); before != nil && r.Leader().ID == "" {
		return *before
	}
	return r.LastContact()
}

// LastEntry returns the last entry of this host's log, or of its snapshot if that is newer.
func (r *Raft) LastEntry() (term, index uint64) {
	stats := r.Stats()
	for _, name := range []string{"last_log", "last_snapshot"} {
		if e := entryInStats(stats, name); term < e.term || (term == e.term && index < e.index) {
			term, index = e.term, e.index
		}
	}
	return term, index
}

// entryInStats returns the entry that raft's statistics have under a name.
func entryInStats(stats map[string]string, name string) (e entryID) {
	e.term, _ = strconv.ParseUint(stats[name+"_term"], 10, 64) // raft writes numbers
	e.index, _ = strconv.ParseUint(stats[name+"_index"], 10, 64)
	return e
}

// IsLogFailing reports whether the log hangs or cannot be read, or whether the last append has
// failed at most so long ago.
func (r *Raft) IsLogFailing(period time.Duration) bool { return r.trans.log.isFailing(period) }

// VerifyLeader returns nil if this host led at some moment during the call. It commits an entry for
// that. raft's own method counts the answers of spares, and answers to earlier messages.
func (r *Raft) VerifyLeader() error { return r.Await(r.Barrier(0)) }

// Snapshot takes a snapshot, while none is installed.
func (r *Raft) Snapshot() error {
	if takeTurn(r.trans.running, r.trans.snapshotTurn) != nil {
		return raft.ErrRaftShutdown
	}
	defer func() { <-r.trans.snapshotTurn }()
	return r.Await(r.Raft.Snapshot())
}

// Await returns the error of a future, or raft.ErrRaftShutdown. raft does not answer all futures
// when it shuts down, so a plain wait for one might never end.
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

// Shutdown ends all calls of Await and begins to end raft. A leader steps down before, so that raft
// answers their futures. Shutdown waits for that at most for the limit.
func (r *Raft) Shutdown(limit time.Duration) raft.Future {
	r.mu.Lock()
	close(r.closed)
	r.mu.Unlock()
	late, answered := time.After(limit), make(chan struct{})
	go func() {
		if r.Raft.State() == raft.Leader {
			// else its disk hangs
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
