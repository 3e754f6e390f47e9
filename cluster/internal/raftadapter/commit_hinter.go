package raftadapter

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// CommitTimeout is the value of raft.Config.CommitTimeout. If no further entries arrive, raft waits
// between CommitTimeout and twice that long before it tells the followers about a commit.
const CommitTimeout = 2 * time.Second

// CommitHinter tells followers about commits immediately. Raft does so only with its next message,
// which can take twice CommitTimeout. So when the leader is about to apply an entry, it sends each
// follower a hint: an AppendEntries request without entries. Hints are safe for these reasons:
//
//   - This host was the leader in the hint's term. To be sure of that, it reads the term both
//     before and after checking its role, and requires the two readings to match.
//   - A hint names the entry to commit as its previous entry, by index and term. The follower
//     therefore accepts the hint only if it has exactly that entry. By Raft's log matching
//     property, all earlier entries then match the leader's too.
//   - The leader never receives its own hint, which it could mistake for a message from another
//     leader. Even a stale address cannot cause that, because the transport verifies the ID of
//     each host that it dials.
//
// Each follower has at most one hint in flight, always for the newest commit. If the entry has not
// reached the follower yet, the hint is retried until it is time for raft's next message. If the
// follower has a conflicting entry instead, raft repairs the follower's log.
type CommitHinter struct {
	raft  Leadership
	trans raft.Transport
	self  raft.ServerID

	newest     atomic.Pointer[entryID]
	active     atomic.Bool // there are followers to send hints to
	goroutines sync.WaitGroup

	mu        sync.Mutex
	isLeader  bool
	followers map[raft.ServerID]*hintedFollower
	list      atomic.Pointer[[]*hintedFollower] // copy of followers, readable without mu
}

// Leadership is the part of *raft.Raft that a CommitHinter needs.
type Leadership interface {
	CurrentTerm() uint64
	State() raft.RaftState
	GetConfiguration() raft.ConfigurationFuture
}

// entryID identifies a log entry by its index and term.
type entryID struct{ index, term uint64 }

// hintedFollower is the CommitHinter's state for one follower.
type hintedFollower struct {
	server     raft.Server
	wake       chan struct{} // capacity 1
	stop       context.CancelFunc
	mustResend atomic.Bool             // send the last hint again
	sent       atomic.Pointer[entryID] // last commit passed to CommitSent, or nil
}

// needsHint reports whether the follower still has to be told that entry c is committed. No hint is
// needed if a regular message has already reported the commit.
func (f *hintedFollower) needsHint(c *entryID) bool {
	sent := f.sent.Load()
	return sent == nil || sent.term != c.term || sent.index < c.index
}

// A rejected hint is retried for up to hintPeriod, with a delay that doubles from minHintPause to
// maxHintPause.
const (
	minHintPause = 200 * time.Microsecond
	maxHintPause = 20 * time.Millisecond
	hintPeriod   = CommitTimeout
)

// NewCommitHinter returns an inactive CommitHinter. Call SetRaft and then SetLeading to start
// sending hints.
func NewCommitHinter(trans raft.Transport, self raft.ServerID) *CommitHinter {
	return &CommitHinter{trans: trans, self: self, followers: map[raft.ServerID]*hintedFollower{}}
}

// SetRaft sets the raft instance whose term, role and configuration the hints are based on.
func (h *CommitHinter) SetRaft(r Leadership) { h.raft = r }

// NoteCommit sends the followers a hint that the given entry is committed. It is called by the
// goroutine that applies entries, and does not block.
func (h *CommitHinter) NoteCommit(index, term uint64) {
	if !h.active.Load() {
		return
	}
	c := &entryID{index, term}
	h.newest.Store(c)
	for _, f := range *h.list.Load() {
		if f.needsHint(c) {
			signal(f.wake)
		}
	}
}

// CommitSent records that a follower needs no hint for the given entry. It is called when a single
// message both carries the entry and marks it as committed. The loss of that message does not
// matter, because a hint is useless to a follower that lacks the entry.
func (h *CommitHinter) CommitSent(to raft.ServerID, index, term uint64) {
	if !h.active.Load() {
		return
	}
	for _, f := range *h.list.Load() {
		if f.server.ID == to {
			f.sent.Store(&entryID{index, term})
		}
	}
}

// SetLeading starts or stops sending hints. They go to the followers in the current Raft
// configuration; call MembersChanged when that changes.
func (h *CommitHinter) SetLeading(leading bool) {
	var servers []raft.Server
	if leading {
		if f := h.raft.GetConfiguration(); f.Error() == nil {
			servers = f.Configuration().Servers
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.isLeader = leading
	wanted := map[raft.ServerID]raft.Server{}
	for _, s := range servers {
		if s.ID != h.self {
			wanted[s.ID] = s
		}
	}

	for id, f := range h.followers {
		if _, stays := wanted[id]; !stays {
			f.stop()
			delete(h.followers, id)
		}
	}

	for id, s := range wanted {
		if h.followers[id] == nil {
			ctx, stop := context.WithCancel(context.Background())
			f := &hintedFollower{server: s, wake: make(chan struct{}, 1), stop: stop}
			h.followers[id] = f
			h.goroutines.Go(func() { h.sendHints(ctx, f) })
		}
	}

	list := slices.Collect(maps.Values(h.followers))
	h.list.Store(&list)
	h.active.Store(len(list) > 0)
}

// ResendHint sends the latest hint to a follower again. A follower that has just started thereby
// learns who the leader is, up to a second earlier than it would from raft.
func (h *CommitHinter) ResendHint(id raft.ServerID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if f := h.followers[id]; f != nil {
		f.mustResend.Store(true)
		signal(f.wake)
	}
}

// MembersChanged reloads the set of followers from the Raft configuration.
func (h *CommitHinter) MembersChanged() {
	h.mu.Lock()
	leading := h.isLeader
	h.mu.Unlock()
	if leading {
		h.SetLeading(true)
	}
}

// Close stops sending hints and waits for those in flight. Close the transport first, or the wait
// may be long.
func (h *CommitHinter) Close() {
	h.SetLeading(false)
	h.goroutines.Wait()
}

// leaderTerm reports whether this host is the leader, and in which term. It reads the term before
// and after the role, because the two cannot be read atomically.
func leaderTerm(r Leadership) (term uint64, leads bool) {
	term = r.CurrentTerm()
	if r.State() != raft.Leader {
		return 0, false
	}
	return term, r.CurrentTerm() == term
}

// newHint returns a request that carries no entries, and tells a follower that the log is committed
// up to entry c. A follower that lacks that entry rejects the request.
func newHint(from raft.RPCHeader, term uint64, c entryID) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{RPCHeader: from, Term: term, PrevLogEntry: c.index, PrevLogTerm: c.term, LeaderCommitIndex: c.index}
}

// sendHints is the goroutine that sends hints to one follower.
func (h *CommitHinter) sendHints(ctx context.Context, f *hintedFollower) {
	// done is the index up to which the follower needs no more hints.
	var done uint64
	for {
		select {
		case <-ctx.Done():
			return
		case <-f.wake:
		}

		var refused *entryID
		var since time.Time // when it was first refused
		pause := minHintPause
		for {
			c := h.newest.Load()
			mustResend := f.mustResend.Swap(false)
			if c == nil {
				break
			}
			isHintDue := c.index > done && f.needsHint(c)
			if !isHintDue && !mustResend {
				break
			}

			if h.sendHint(f.server, c) != hintEarly {
				done = c.index
				continue
			}

			if refused == nil || refused.index != c.index {
				refused = c
				since = time.Now()
				pause = minHintPause
			}
			if time.Since(since) >= hintPeriod {
				done = c.index
				continue
			}
			select {
			case <-ctx.Done():
				return
			case <-time.After(pause):
			}
			pause = min(2*pause, maxHintPause)
		}
	}
}

// hintOutcome is the result of sending a hint.
type hintOutcome uint8

const (
	hintAccepted hintOutcome = iota
	hintEarly                // the follower does not have the entry yet
	hintUseless              // retrying would not help
)

func (h *CommitHinter) sendHint(to raft.Server, c *entryID) hintOutcome {
	term, leads := leaderTerm(h.raft)
	if !leads {
		return hintUseless
	}

	addr := h.trans.EncodePeer(h.self, h.trans.LocalAddr())
	req := newHint(raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(h.self), Addr: addr}, term, *c)
	var resp raft.AppendEntriesResponse
	err := h.trans.AppendEntries(to.ID, to.Address, req, &resp)
	if err != nil { // the pooled connection may have been stale
		err = h.trans.AppendEntries(to.ID, to.Address, req, &resp)
	}

	switch {
	case err != nil:
		return hintUseless
	case resp.Success:
		return hintAccepted
	case resp.Term > term, resp.LastLog >= c.index:
		return hintUseless
	}
	return hintEarly
}
