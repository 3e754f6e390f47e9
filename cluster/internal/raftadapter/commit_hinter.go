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

// CommitTimeout is raft's setting of that name. If no further entries come, a leader tells its
// followers of a commit after this time, or after up to twice this time.
const CommitTimeout = 2 * time.Second

// CommitHinter tells followers of a commit at once. raft tells them with its next message, which
// may come as late as CommitTimeout says. So when the leader is about to apply an entry, it sends
// each follower an AppendEntries without entries, a hint. A hint is safe for these reasons:
//
//   - Its term is CurrentTerm, which was the same before and after State returned Leader. So this
//     host led in that term.
//   - Its commit index and its previous entry are the same entry, with the term of that entry. So
//     the follower accepts the hint only if it has that very entry. Then, by raft's log matching,
//     it has all entries before it as the leader has them.
//   - It never goes to the leader itself, which could take the term for that of another leader.
//     (The host that answers at a follower's address is that follower: see wire.RaftAddress.)
//
// One hint is in flight to a follower at a time, and only the newest entry counts. A follower that
// lacks the entry refuses the hint. It is then repeated as long as raft's own message may take, and
// no longer. If the follower refuses although its log is long enough, its log differs, and raft
// repairs that.
type CommitHinter struct {
	raft  Leadership
	trans raft.Transport
	self  raft.ServerID

	newest     atomic.Pointer[entryID]
	active     atomic.Bool // there are followers to tell
	goroutines sync.WaitGroup

	mu        sync.Mutex
	isLeader  bool
	followers map[raft.ServerID]*hintedFollower
	list      atomic.Pointer[[]*hintedFollower] // the followers, for readers without mu
}

// Leadership is the part of *raft.Raft that a CommitHinter needs.
type Leadership interface {
	CurrentTerm() uint64
	State() raft.RaftState
	GetConfiguration() raft.ConfigurationFuture
}

// entryID names an entry, usually one that raft applies here.
type entryID struct{ index, term uint64 }

// hintedFollower is a follower that gets hints.
type hintedFollower struct {
	server     raft.Server
	wake       chan struct{} // capacity 1
	stop       context.CancelFunc
	mustResend atomic.Bool             // send the last hint again
	sent       atomic.Pointer[entryID] // see CommitSent; nil: none
}

// needsHint reports whether no message has told the follower of a commit yet.
func (f *hintedFollower) needsHint(c *entryID) bool {
	sent := f.sent.Load()
	return sent == nil || sent.term != c.term || sent.index < c.index
}

// A refused hint is repeated after minHintPause, then after twice that, and so on up to
// maxHintPause, for hintPeriod.
const (
	minHintPause = 200 * time.Microsecond
	maxHintPause = 20 * time.Millisecond
	hintPeriod   = CommitTimeout
)

// NewCommitHinter returns a CommitHinter that sends no hints. SetRaft must be called before
// SetLeading.
func NewCommitHinter(trans raft.Transport, self raft.ServerID) *CommitHinter {
	return &CommitHinter{trans: trans, self: self, followers: map[raft.ServerID]*hintedFollower{}}
}

// SetRaft sets the raft whose leadership counts.
func (h *CommitHinter) SetRaft(r Leadership) { h.raft = r }

// NoteCommit tells the followers of an entry that is about to be applied. The goroutine that applies
// entries calls it.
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

// CommitSent notes that a follower gets an entry together with its commit. If that message is lost,
// a hint would not help either.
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

// SetLeading starts or stops the hints. The followers are those of raft's configuration at this
// moment.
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

// ResendHint sends a follower the last hint again. A follower that has just started learns from it
// which host leads, up to a second before raft would tell.
func (h *CommitHinter) ResendHint(id raft.ServerID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if f := h.followers[id]; f != nil {
		f.mustResend.Store(true)
		signal(f.wake)
	}
}

// MembersChanged updates the followers.
func (h *CommitHinter) MembersChanged() {
	h.mu.Lock()
	leading := h.isLeader
	h.mu.Unlock()
	if leading {
		h.SetLeading(true)
	}
}

// Close stops the hints and waits for those in flight. The transport must be closed before, or it
// may take long.
func (h *CommitHinter) Close() {
	h.SetLeading(false)
	h.goroutines.Wait()
}

// leaderTerm returns the term in which this host leads. leads is false if it does not.
func leaderTerm(r Leadership) (term uint64, leads bool) {
	term = r.CurrentTerm()
	if r.State() != raft.Leader {
		return 0, false
	}
	return term, r.CurrentTerm() == term
}

// newHint returns the message that commits the log up to an entry, if the follower has that entry.
func newHint(from raft.RPCHeader, term uint64, c entryID) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{RPCHeader: from, Term: term, PrevLogEntry: c.index, PrevLogTerm: c.term, LeaderCommitIndex: c.index}
}

// sendHints is the goroutine for one follower.
func (h *CommitHinter) sendHints(ctx context.Context, f *hintedFollower) {
	// the follower knows of the commit of this entry, or needs no further hint of it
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
			if again := f.mustResend.Swap(false); c == nil || (c.index <= done || !f.needsHint(c)) && !again {
				break
			}
			if h.sendHint(f.server, c) != hintEarly {
				done = c.index
				continue
			}
			if refused == nil || refused.index != c.index {
				refused, since, pause = c, time.Now(), minHintPause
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

// hintOutcome is the result of a hint.
type hintOutcome uint8

const (
	hintAccepted hintOutcome = iota
	hintEarly                // the follower lacks the entry
	hintUseless              // it makes no sense to repeat it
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
	if err != nil { // the connection may have been a stale one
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
