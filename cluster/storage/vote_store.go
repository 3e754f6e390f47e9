package storage

import (
	"bytes"
	"fmt"
	"runtime"
	"time"

	"github.com/hashicorp/raft"
)

// VoteStore is the StableStore that raft uses at run time. It wraps a Store, refuses a second vote
// in the same term, and differs from the Store in three more ways:
//
//   - It stores a vote's term and candidate atomically. raft writes the term first, so a crash in
//     between would pair the new term with an older term's candidate, and raft would then vote for
//     that candidate without checking its log.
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
}

var _ raft.StableStore = (*VoteStore)(nil)

// NewVoteStore returns raft's StableStore for the host with the given server ID. address is how
// raft identifies this host when it votes for itself. Once the stop channel is closed, a failed
// write is no longer retried, and terminates the calling raft goroutine instead.
func (d *Directory) NewVoteStore(id raft.ServerID, address []byte, stop <-chan struct{}) *VoteStore {
	return &VoteStore{Store: d.Store, reserve: d.reserve, stop: stop, id: id, address: address}
}

// SetUint64 stores a number. A vote's term is only buffered, until Set stores it together with the
// candidate.
func (v *VoteStore) SetUint64(key []byte, value uint64) error {
	if string(key) == keyVoteTerm {
		v.term = value
		return nil
	}
	return v.retry(func() error { return v.Store.SetUint64(key, value) })
}

// Set stores a value. A vote is stored atomically with its term. A second vote in the same term is
// refused, so raft does not cast it.
func (v *VoteStore) Set(key, value []byte) error {
	if string(key) != keyVoteCandidate {
		return v.retry(func() error { return v.Store.Set(key, value) })
	}

	voted, err := v.GetUint64([]byte(keyVoteTerm))
	if err != nil {
		return err
	}
	if v.term <= voted {
		return fmt.Errorf("no vote in term %d: this host has voted in term %d", v.term, voted)
	}

	if bytes.Equal(value, v.address) {
		value = []byte(v.id)
	}
	return v.retry(func() error { return v.putVote(v.term, value) })
}

// retryPause is the delay between attempts to write.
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
