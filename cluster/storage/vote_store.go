package storage

import (
	"bytes"
	"fmt"
	"runtime"
	"time"

	"github.com/hashicorp/raft"
)

// VoteStore is the StableStore that raft uses at run time. It wraps a Store and adds the following:
//
//   - It refuses a second vote in the same term.
//   - It stores a vote's term and candidate atomically. Raft writes the term first, so a crash in
//     between would pair the new term with an older term's candidate. Raft would then vote for that
//     candidate without checking that the candidate's log is up to date.
//   - It can store a vote ahead of time, in the same write as its term. See SetTermAndVote.
//   - It records this host's vote for itself by server ID rather than by address. See vote.go in
//     package raftadapter for the reason.
//   - It retries failed writes until they succeed, because raft panics if it cannot store its term.
//     lockfs.db is preallocated, so only a failing disk causes such errors.
type VoteStore struct {
	*Store
	reserve *reserve        // may be nil
	stop    <-chan struct{} // closed when the node closes
	id      raft.ServerID
	address []byte // how raft identifies this host when it votes for itself
	term    uint64 // term of the vote being stored; raft votes from a single goroutine
	// earlyVote is a vote that is on disk, but that raft has not cast yet. It is nil if there is none.
	earlyVote *storedVote
}

type storedVote struct {
	term      uint64
	candidate string
}

var _ raft.StableStore = (*VoteStore)(nil)

// NewVoteStore returns raft's StableStore for this host, given the host's server ID and address.
// The address must be encoded as it is when raft records the host's vote for itself.
//
// The store retries failed writes until the stop channel is closed. After that, a failed write
// terminates the calling raft goroutine.
func (d *Directory) NewVoteStore(id raft.ServerID, address []byte, stop <-chan struct{}) *VoteStore {
	return &VoteStore{Store: d.Store, reserve: d.reserve, stop: stop, id: id, address: address}
}

// IsTermKey reports whether raft stores its current term under the given key.
func IsTermKey(key []byte) bool { return string(key) == keyCurrentTerm }

// SetTermAndVote stores a new current term and a vote in that term, in one write. candidate is a
// server ID. Raft does not see the vote until it casts the same one, which then needs no write. It
// cannot cast another one in that term.
func (v *VoteStore) SetTermAndVote(term uint64, candidate []byte) error {
	if v.checkNotVoted(term) != nil {
		return v.SetUint64([]byte(keyCurrentTerm), term)
	}
	v.earlyVote = &storedVote{term, string(candidate)}
	return v.retry(func() error { return v.putVote(term, candidate, true) })
}

// GetUint64 implements raft.StableStore. It hides a vote that raft has not cast yet, because raft
// would take the request for a duplicate, and so would not count it as contact with the candidate.
func (v *VoteStore) GetUint64(key []byte) (uint64, error) {
	if string(key) == keyVoteTerm && v.earlyVote != nil {
		return 0, nil
	}
	return v.Store.GetUint64(key)
}

// SetUint64 stores a number under the given key, with one exception. Raft records a vote by calling
// SetUint64 with the term and then Set with the candidate. SetUint64 only buffers that term, so
// that Set can store both atomically.
func (v *VoteStore) SetUint64(key []byte, value uint64) error {
	if string(key) == keyVoteTerm {
		v.term = value
		return nil
	}
	return v.retry(func() error { return v.Store.SetUint64(key, value) })
}

// Set implements raft.StableStore. When raft calls it to record a vote, Set stores the candidate
// and the term atomically. It returns an error if this host has already voted in that term, which
// prevents raft from voting twice.
func (v *VoteStore) Set(key, value []byte) error {
	if string(key) != keyVoteCandidate {
		return v.retry(func() error { return v.Store.Set(key, value) })
	}

	if bytes.Equal(value, v.address) {
		value = []byte(v.id)
	}
	isStored := v.earlyVote != nil && *v.earlyVote == storedVote{v.term, string(value)}
	v.earlyVote = nil
	if isStored {
		return nil
	}
	if err := v.checkNotVoted(v.term); err != nil {
		return err
	}
	return v.retry(func() error { return v.putVote(v.term, value, false) })
}

// checkNotVoted returns an error if the stored vote is from the given term or a later one.
func (v *VoteStore) checkNotVoted(term uint64) error {
	voted, err := v.Store.GetUint64([]byte(keyVoteTerm))
	if err != nil {
		return err
	}
	if term <= voted {
		return fmt.Errorf("no vote in term %d: this host has voted in term %d", term, voted)
	}
	return nil
}

// retryPause is the delay before a VoteStore retries a failed write.
const retryPause = 500 * time.Millisecond

// retry repeats a write until it succeeds.
func (v *VoteStore) retry(write func() error) error {
	for {
		err := write()
		if err == nil {
			return nil
		}
		if isFull(err) && v.reserve != nil && v.reserve.release(v.reserve.size) {
			continue
		}
		select {
		case <-v.stop:
			if write() != nil {
				runtime.Goexit() // raft would panic if this returned
			}
			return nil
		case <-time.After(retryPause):
		}
	}
}
