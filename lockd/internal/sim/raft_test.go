package sim

import (
	"bytes"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// raft models Raft's behavior without its messages: there is one sequence of committed entries, and
// one leader at a time, which can commit entries while it can reach a majority. A former leader
// that does not know of its successor can append entries, but they are never committed. When a
// leader is deposed, a random suffix of its uncommitted entries is lost, and the next leader
// commits the rest.
type raft struct {
	s              *sim
	log            [][]byte            // the committed entries; entry i has index i+1
	changes        [][]state.Change    // the changes of each entry, on every host
	commitTimes    []int64             // of each entry
	digests        map[uint64][32]byte // digests of the state at some indexes
	state          *state.State        // after the last entry
	view           *state.View
	endedSessions  map[uint64]bool
	lockDelayStart map[uint64]int64 // by inode number
	staleEntries   map[string]bool  // those that a deposed leader of an old version has forwarded

	term          int
	leader        *host // nil if there is none
	noQuorumSince int64 // when the leader lost its majority; 0 if it has one
	electionAfter int64 // there is no election before this time
	uncommitted   []uncommittedEntry
	onCommit      map[string]func() // by entry; tells a leader's tracker of the result
}

// uncommittedEntry is an entry that the leader has appended but not committed.
type uncommittedEntry struct {
	data    []byte
	barrier int   // the term that this entry starts, or 0
	since   int64 // time at which it was appended
}

func newRaft(s *sim) *raft {
	return &raft{
		s: s, state: s.withSteps(state.New()), digests: map[uint64][32]byte{}, endedSessions: map[uint64]bool{},
		lockDelayStart: map[uint64]int64{}, staleEntries: map[string]bool{}, onCommit: map[string]func(){},
	}
}

// isReachable reports whether a host can vote, follow and lead.
func (h *host) isReachable() bool { return h.up && h.s.now >= h.pausedUntil && h.s.now >= h.cutUntil }

func (r *raft) hasMajority() bool {
	n := 0
	for _, h := range r.s.hosts[:r.s.cfg.voters] {
		if h.isReachable() {
			n++
		}
	}
	return 2*n > r.s.cfg.voters
}

// heartbeat runs periodically. It deposes a leader that has lost its majority, starts elections,
// and tells the reachable hosts who the leader is.
func (r *raft) heartbeat() {
	s := r.s
	switch {
	case r.leader == nil:
		if s.now >= r.electionAfter && r.hasMajority() {
			r.electLeader()
		}
	case r.leader.leadsTerm != r.term: // the leader has stepped down
		r.deposeLeader()
	case r.leader.isReachable() && r.hasMajority():
		r.noQuorumSince = 0
		r.commit(len(r.uncommitted) * s.rng.IntN(2))
	case r.noQuorumSince == 0:
		r.noQuorumSince = s.now
	case s.now-r.noQuorumSince > 100*ms+s.rng.Int64N(400*ms):
		r.deposeLeader()
	}
	for _, h := range s.hosts {
		h.heartbeat()
	}
	s.schedule(10*ms+s.rng.Int64N(20*ms), r.heartbeat)
}

// deposeLeader removes the current leader, which may not learn of it immediately.
func (r *raft) deposeLeader() {
	s := r.s
	if r.leader == nil {
		return
	}
	s.tracef("raft: %s leads no longer", r.leader.name)
	n := s.rng.IntN(len(r.uncommitted) + 1)
	s.Survived += n
	r.uncommitted = r.uncommitted[:n:n]
	r.leader, r.noQuorumSince, r.electionAfter = nil, 0, s.now+s.randomTime(100*ms)
}

// electLeader makes a random reachable host the leader, perhaps the former one.
func (r *raft) electLeader() {
	s := r.s
	var all []*host
	for _, h := range s.hosts[:s.cfg.voters] {
		if h.isReachable() {
			all = append(all, h)
		}
	}
	h := all[s.rng.IntN(len(all))]
	r.term++
	r.leader = h
	h.stepDown() // ends a leadership of an earlier term
	h.leadsTerm = r.term
	s.Elections++
	s.tracef("raft: %s leads term %d", h.name, r.term)
	barrier := state.EncodeEntry([]*statepb.Command{{Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}})
	r.uncommitted = append(r.uncommitted, uncommittedEntry{barrier, r.term, s.now})
	s.schedule(r.fsyncTime(), func() { r.commit(len(r.uncommitted)) })
}

func (r *raft) fsyncTime() int64 { return 50_000 + r.s.randomTime(300_000) }

// appendEntry appends an entry on behalf of h, which believes that it is the leader. If h is
// mistaken, the entry is dropped.
func (r *raft) appendEntry(h *host, entry []byte) {
	if r.leader != h || h.leadsTerm != r.term {
		r.s.Stale++
		return
	}
	r.uncommitted = append(r.uncommitted, uncommittedEntry{data: entry, since: r.s.now})
	r.s.schedule(r.fsyncTime(), func() { r.commit(1) })
}

// commit commits the first n uncommitted entries, if the leader reaches a majority.
func (r *raft) commit(n int) {
	for ; n > 0 && len(r.uncommitted) > 0 && r.leader != nil && r.leader.isReachable() && r.hasMajority(); n-- {
		a := r.uncommitted[0]
		r.uncommitted = r.uncommitted[1:]
		r.commitEntry(a.data, a.since)
		if notify := r.onCommit[string(a.data)]; notify != nil {
			delete(r.onCommit, string(a.data))
			notify()
		}
		if a.barrier == r.term {
			r.leader.barrier = uint64(len(r.log))
		}
	}
}

// commitEntry adds an entry to the log, checks its changes, and lets the hosts apply it. The since
// argument is the time at which a leader appended the entry.
func (r *raft) commitEntry(entry []byte, since int64) []state.Change {
	s := r.s
	r.log = append(r.log, entry)
	r.commitTimes = append(r.commitTimes, s.now)
	s.Entries++
	index := uint64(len(r.log))
	changes, err := r.state.Apply(index, entry)
	if err != nil {
		s.failf("apply: %v", err)
	}

	before := r.view
	r.view = r.state.View()
	s.checkTerms(before, r.view, changes)
	r.changes = append(r.changes, changes)
	if index%digestEvery == 0 {
		r.digests[index] = r.view.Digest()
	}

	for i := range changes {
		switch c := &changes[i]; c.Kind {
		case state.CommandDone:
			if c.Code == state.NotHolder || c.Code == state.Invalid {
				r.checkRefusal(entry, c)
			}
		case state.HostRemovable:
			s.Removable++
		case state.CycleSuspected:
			s.recordSuspicion(c.ID)
		case state.DeadlockFound:
			s.checkVictim(c)
		case state.SessionRenewed:
			s.Renewals++
		case state.BatchRenewed:
			s.Batches++
		case state.LevelRaised:
			s.Raises++
		case state.SessionEnded:
			r.checkSessionEnd(c)
		case state.LockDelayStarted:
			// Measure from when the leader appended the entry. It had decided by then to expire the
			// session, and no host can get the locks earlier.
			r.lockDelayStart[c.Ino] = since
		case state.LockDelayEnded:
			r.checkLockDelay(c.Ino)
		}
	}
	if r.staleEntries[string(entry)] {
		// The running countdowns may have started over from its old clock reading, and so end early.
		clear(r.lockDelayStart)
	}

	for _, h := range s.hosts {
		if !h.isRelayed() {
			h.catchUpSoon()
		}
	}
	return changes
}

// digestEvery is the number of entries between two comparisons of the hosts' state digests.
const digestEvery = 8

func (r *raft) commitCommand(cmd *statepb.Command) []state.Change {
	return r.commitEntry(state.EncodeEntry([]*statepb.Command{cmd}), r.s.now)
}

// checkRefusal is called when the state refuses a command as invalid, or because the host lacks the
// lock. It fails the test, except in two harmless races:
//
//   - An InUse or SetRemovable command refers to a lock that was released in the meantime.
//   - A Release command refers to an unlinked file that the host has just stopped retaining.
func (r *raft) checkRefusal(entry []byte, c *state.Change) {
	var decoded statepb.Batch
	if err := proto.Unmarshal(entry, &decoded); err != nil {
		r.s.failf("decoding an entry: %v", err)
	}
	for _, cmd := range decoded.Commands {
		if cmd.Session == c.Session && cmd.Seq == c.Seq && !r.mayComeLate(cmd) {
			r.s.failf("a command of session %d was answered %v: %v", c.Session, c.Code, cmd)
		}
	}
}

// mayComeLate reports whether the lock that cmd refers to may legitimately be gone by the time cmd
// is applied.
func (r *raft) mayComeLate(cmd *statepb.Command) bool {
	if release := cmd.GetRelease(); release != nil {
		n := r.view.Node(release.Ino)
		return n == nil || (n.IsUnlinked() && !r.view.IsRetainedBy(n.Ino, cmd.Session))
	}
	return cmd.GetInUse() != nil || cmd.GetSetRemovable() != nil
}

// checkSessionEnd checks that when a session ends, its host's lease has already expired by that
// host's own clock, even if the host is stopped.
func (r *raft) checkSessionEnd(c *state.Change) {
	s := r.s
	if c.Reason == state.ReasonExpired {
		s.Expired++
	}
	r.endedSessions[c.Session] = true
	for _, h := range s.hosts {
		if h.up && h.session == c.Session && h.localTime() < h.lease.End() {
			s.failf("session %d of %s ends (%v) and its lease goes on for %v", c.Session, h.name, c.Reason,
				time.Duration(h.lease.End()-h.localTime()))
		}
	}
}

// checkLockDelay checks that the one-second lock delay of /slow lasted the full second, even if a
// new leader with a different clock took over in the meantime.
func (r *raft) checkLockDelay(ino uint64) {
	s := r.s
	start, isChecked := r.lockDelayStart[ino]
	if !isChecked {
		return
	}
	s.Delays++
	if was, want := s.now-start, time.Second; was < int64(want)*98/100 {
		s.failf("the lock delay of inode %d lasted %v, want %v", ino, time.Duration(was), want)
	}
}

// compareHost checks that applying an entry produces the same changes and the same state on every
// host.
func (r *raft) compareHost(h *host, index uint64, changes []state.Change) {
	if !slices.Equal(changes, r.changes[index-1]) {
		r.s.failf("%s: entry %d: %v, elsewhere %v", h.name, index, changes, r.changes[index-1])
	}
	if want, ok := r.digests[index]; ok {
		r.s.Digests++
		if h.state.View().Digest() != want {
			r.s.failf("%s: state differs from the leader's at index %d", h.name, index)
		}
	}
}

// rereadSnapshot writes a view to a snapshot, reads the snapshot back, and returns the resulting
// state.
func (s *sim) rereadSnapshot(v *state.View) *state.State {
	var b bytes.Buffer
	if _, err := v.WriteTo(&b); err != nil {
		s.failf("snapshot: %v", err)
	}
	st, err := state.ReadSnapshot(&b)
	if err != nil {
		s.failf("snapshot: %v", err)
	}
	if st.View().Digest() != v.Digest() {
		s.failf("the state changed in a snapshot round trip at index %d", v.Index())
	}
	return s.withSteps(st)
}

// withSteps gives the state a tiny step budget in a quarter of the runs. Closing a session then
// takes several entries. Commands that exceed an entry's budget are rejected, so hosts also have to
// resend them.
func (s *sim) withSteps(st *state.State) *state.State {
	if s.seed%4 == 2 {
		st.SetStepsPerEntry(300)
	}
	return st
}

// heartbeat updates what the host knows of the leader. A leader steps down when it learns of
// another one, or after it has lost the majority.
func (h *host) heartbeat() {
	s := h.s
	switch {
	case !h.up || s.now < h.pausedUntil || s.now < h.unawareUntil:
	case s.now < h.cutUntil:
		h.knownLeader = nil
		if h.leadsTerm != 0 && s.chance(0.1) {
			h.stepDown()
		}
	default:
		if h.leadsTerm != 0 && s.raft.leader != h {
			h.stepDown()
		}
		h.knownLeader = s.raft.leader
	}
}

func (h *host) stepDown() {
	if h.isLeading {
		s := h.s
		s.tracef("%s: steps down", h.name)
	}
	h.leadsTerm, h.isLeading, h.barrier = 0, false, 0
	if h.tracker != nil {
		h.tracker.StopLeading()
	}
}

// startLeading tells the host's expiry tracker that the host is the leader, once the host has
// applied the first entry of its term.
func (h *host) startLeading() {
	if h.leadsTerm == 0 || h.isLeading || h.barrier == 0 || h.view.Index() < h.barrier {
		return
	}
	h.isLeading = true
	h.tracker.StartLeading(h.monotonicTime(), h.view)
}

// proposeDue proposes the renewals and session expiries that are due, if this host believes that it
// is the leader.
func (h *host) proposeDue() {
	for {
		at, ok := h.tracker.NextDue()
		if !ok {
			return
		}
		now := h.monotonicTime()
		if at > now {
			if h.trackerTimer == at {
				return
			}
			h.trackerTimer = at
			h.schedule(int64(float64(at-now)/h.rate)+1, func() {
				h.trackerTimer = 0
				h.proposeDue()
			})
			return
		}

		cmds, ended := h.tracker.TakeDue(now, h.localTime())
		for _, x := range ended {
			h.s.tracef("%s: session %d of %s is to end", h.name, x.Session, x.Host)
		}
		for _, cmd := range cmds {
			if op := cmd.GetRenew(); op != nil && h.s.cfg.corruptRenewal != nil {
				h.s.cfg.corruptRenewal(op)
			}
		}
		entry := state.EncodeEntry(cmds)
		// An entry fails only if its leader is deposed, which the tracker learns from StopLeading.
		tracker := h.tracker
		h.s.raft.onCommit[string(entry)] = func() {
			h.schedule(0, func() {
				tracker.NoteResult(h.monotonicTime(), cmds, true)
				h.proposeDue()
			})
		}
		h.appendEntry(entry)
		// The state must also be safe if a deposed leader's entry reaches its successor.
		if h.s.hasOldVersions() && h.leadsTerm != h.s.raft.term && h.s.chance(0.5) {
			h.s.raft.staleEntries[string(entry)] = true
			h.schedule(h.s.randomTime(300*ms), func() { h.send(func(to *host) { to.appendEntry(entry) }) })
		}
	}
}

// appendEntry appends an entry to the log, if this host believes that it is the leader.
func (h *host) appendEntry(entry []byte) {
	if h.isLeading {
		h.s.raft.appendEntry(h, entry)
	}
}
