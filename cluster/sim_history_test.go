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

// simHistory records what all hosts in a simulation have done, across restarts, and checks safety
// as each event is recorded.
type simHistory struct {
	failTest       func(format string, args ...any)
	hasLostEntries atomic.Bool // disables the checks; see rollBackDisk

	mu       sync.Mutex
	leaders  map[uint64]string        // by term
	entries  map[uint64]uint64        // by index: hash of the changes, or 0 if none
	digests  map[uint64][32]byte      // state digest, by index
	sessions map[uint64]time.Time     // when a host first applied each session's end
	leases   map[uint64]time.Time     // latest lease expiry of each session
	members  map[uint64][]raft.Server // raft's configuration, by index
	requests map[voteRequest]bool
	removed  map[string]bool // IDs of removed hosts
	written  map[uint64]bool // numbers of the writes that some host has applied

	lastMembers      uint64    // the highest index in members
	lastTerm         uint64    // the highest term that had a leader
	lastIndex        uint64    // the highest index that any host has applied
	lastAcknowledged time.Time // start time of the newest acknowledged write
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

// noteLeader checks that each term has only one leader, and that a new leader's log is long enough
// to contain all committed entries.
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

// noteApplied checks that each entry in (after, last] has the same effect on every host. This
// detects a missing or different entry even if the states converge again afterwards.
func (h *simHistory) noteApplied(host string, after, last uint64, changes []state.Change) {
	hashes := map[uint64]uint64{}
	for _, c := range changes {
		sum := fnv.New64()
		// Writing to a hash never fails.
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

// noteMembers checks that any two hosts have the same Raft configuration if their logs end at the
// same committed entry.
func (h *simHistory) noteMembers(host string, index uint64, members []raft.Server) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if was, exists := h.members[index]; exists && !slices.Equal(was, members) {
		h.fail("forked: %s has other members at entry %d than a host before", host, index)
	}
	h.members[index], h.lastMembers = members, max(h.lastMembers, index)
}

// lastVoters returns the highest committed index at which the Raft configuration is known, and the
// number of voters in that configuration.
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

// voteRequest identifies a vote request that some host has received.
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

// noteAcknowledged records that a write was acknowledged, and fails the test if no host has applied
// it. A separate check in noteApplied catches any host that later skips the write.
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

// noteLease records when a session's lease ends, and fails the test if the lease outlasts the
// session.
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

// progress returns the highest applied index, and the start time of the newest acknowledged write.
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
