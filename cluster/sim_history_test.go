package cluster

import (
	"fmt"
	"hash/fnv"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/lockd/state"
)

// simHistory has what all hosts of a simulation have done, in all their runs. It checks safety at
// each thing that it is told.
type simHistory struct {
	failTest       func(format string, args ...any)
	hasLostEntries atomic.Bool // see rollBackDisk; the checks no longer hold

	mu       sync.Mutex
	leaders  map[uint64]string        // by term
	entries  map[uint64]uint64        // by index: a hash of the changes, 0 if there were none
	digests  map[uint64][32]byte      // of the state, by index
	sessions map[uint64]time.Time     // by session: when a host first applied its end
	leases   map[uint64]time.Time     // by session: the end of its longest lease
	members  map[uint64][]raft.Server // raft's configuration, by index
	requests map[voteRequest]bool
	removed  map[string]bool // the IDs of the hosts that were removed
	written  map[uint64]bool // the numbers of the writes that some host has applied

	lastMembers      uint64    // the highest index in members
	lastTerm         uint64    // the highest that had a leader
	lastIndex        uint64    // the highest that a host has applied
	lastAcknowledged time.Time // when the newest write that was acknowledged began
}

func newSimHistory(fail func(string, ...any)) *simHistory {
	return &simHistory{
		failTest: fail, leaders: map[uint64]string{}, entries: map[uint64]uint64{}, digests: map[uint64][32]byte{},
		sessions: map[uint64]time.Time{}, leases: map[uint64]time.Time{}, written: map[uint64]bool{}, removed: map[string]bool{},
		members: map[uint64][]raft.Server{}, requests: map[voteRequest]bool{},
	}
}

func (h *simHistory) fail(format string, args ...any) {
	if !h.hasLostEntries.Load() {
		h.failTest(format, args...)
	}
}

// noteLeader checks that a term has one leader, and that the log of the newest leader is long
// enough for all that is committed.
func (h *simHistory) noteLeader(host string, term, logEnd uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if other, exists := h.leaders[term]; exists && other != host {
		h.fail("two leaders: %s and %s in term %d", other, host, term)
	}
	if term > h.lastTerm && logEnd < h.lastIndex {
		h.fail("lost: %s leads in term %d with entries up to %d, and entry %d is committed", host, term, logEnd, h.lastIndex)
	}
	h.leaders[term], h.lastTerm = host, max(h.lastTerm, term)
}

// noteApplied checks that each entry after one index, up to another, has the same effect on every
// host. So a host that lacks an entry, or has another one in its place, is noticed even if its
// state is the same again afterwards.
func (h *simHistory) noteApplied(host string, after, last uint64, changes []state.Change) {
	hashes := map[uint64]uint64{}
	for _, c := range changes {
		sum := fnv.New64()
		// a hash takes everything
		_, _ = fmt.Fprint(sum, hashes[c.Index], c.Kind, c.Code, c.Session, c.Nonce, c.Host)
		hashes[c.Index] = sum.Sum64()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for index := after + 1; index <= last; index++ {
		if was, exists := h.entries[index]; exists && was != hashes[index] {
			h.fail("lost or forked: %s applies another entry %d than a host before", host, index)
		}
		h.entries[index] = hashes[index]
	}
	for _, c := range changes {
		if _, hasEnded := h.sessions[c.Session]; c.Kind == state.SessionEnded && !hasEnded {
			h.sessions[c.Session] = time.Now()
			h.checkLease(c.Session)
		} else if c.Kind == state.SessionOpened {
			h.written[c.Nonce] = true
		} else if c.Kind == state.HostRemoved && !c.Absent {
			h.removed[c.Host] = true
		}
	}
}

// noteState checks that all hosts have equal states at equal indexes.
func (h *simHistory) noteState(host string, view *state.View) {
	digest := view.Digest()
	h.mu.Lock()
	defer h.mu.Unlock()
	if was, exists := h.digests[view.Index()]; exists && was != digest {
		h.fail("diverged: %s has another state at entry %d than a host before", host, view.Index())
	}
	h.digests[view.Index()], h.lastIndex = digest, max(h.lastIndex, view.Index())
}

// noteMembers checks that all hosts whose logs end at a committed entry have the same members.
func (h *simHistory) noteMembers(host string, index uint64, members []raft.Server) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if was, exists := h.members[index]; exists && !slices.Equal(was, members) {
		h.fail("forked: %s has other members at entry %d than a host before", host, index)
	}
	h.members[index], h.lastMembers = members, max(h.lastMembers, index)
}

// lastVoters returns the last committed entry whose members are known, and how many of them vote.
func (h *simHistory) lastVoters() (index uint64, voters int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.members[h.lastMembers] {
		if s.Suffrage == raft.Voter {
			voters++
		}
	}
	return h.lastMembers, voters
}

// voteRequest is a request for a vote that some host has got.
type voteRequest struct {
	candidate string
	term      uint64
}

func (h *simHistory) noteRequest(candidate string, term uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.requests[voteRequest{candidate, term}] = true
}

func (h *simHistory) hasAsked(candidate string, term uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.requests[voteRequest{candidate, term}]
}

// noteAcknowledged checks that a write was applied before it was acknowledged. noteApplied makes
// sure from then on that no host goes past it without it.
func (h *simHistory) noteAcknowledged(host string, number uint64, began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.written[number] {
		h.fail("lost: %s acknowledges write %d, which no host has applied", host, number)
	}
	if began.After(h.lastAcknowledged) {
		h.lastAcknowledged = began
	}
}

// noteLease checks that no lease lasts longer than its session.
func (h *simHistory) noteLease(session uint64, end time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.leases[session] = end
	h.checkLease(session)
}

func (h *simHistory) checkLease(session uint64) {
	if ended, hasEnded := h.sessions[session]; hasEnded && h.leases[session].After(ended) {
		h.fail("the lease of session %d lasts %v longer than the session", session, h.leases[session].Sub(ended))
	}
}

// progress returns how far the cluster has come.
func (h *simHistory) progress() (lastIndex uint64, lastAcknowledged time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lastIndex, h.lastAcknowledged
}

func (h *simHistory) isRemoved(id string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.removed[id]
}
