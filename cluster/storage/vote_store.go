package storage

import (
	"bytes"
	"fmt"
	"runtime"
	"time"

	"github.com/hashicorp/raft"
)

// VoteStore stores this host's votes and refuses a second vote in one term. It is the stable store
// of a running raft, on top of a Store, and differs from that in three points:
//
//   - It stores the last vote as one value. raft writes the term first and the candidate after it.
//     A crash in between would leave the new term with the candidate of an older one, and raft
//     would then vote for that candidate without looking at its log.
//   - It stores this host's vote for itself by the host's ID, not by its address. Package
//     raftadapter says why (vote.go).
//   - It repeats a write that fails until it succeeds, because raft panics when it cannot store its
//     term. lockfs.db has its space allocated, so only a failing disk causes this.
type VoteStore struct {
	*Store
	reserve *reserve        // may be nil
	stop    <-chan struct{} // closed when the node closes
	id      raft.ServerID
	address []byte // names this host in raft's vote for itself
	term    uint64 // of the vote that raft is about to store; raft does so in one goroutine
}

var _ raft.StableStore = (*VoteStore)(nil)

// NewVoteStore returns the stable store for the raft of host id. raft names this host by address in
// its vote for itself. Once stop is closed, a write that fails ends the goroutine of raft that made
// it.
func (d *Directory) NewVoteStore(id raft.ServerID, address []byte, stop <-chan struct{}) *VoteStore {
	return &VoteStore{Store: d.Store, reserve: d.reserve, stop: stop, id: id, address: address}
}

// SetUint64 stores a number. The term of a vote waits for its candidate.
func (v *VoteStore) SetUint64(key []byte, value uint64) error {
	if string(key) == keyVoteTerm {
		v.term = value
		return nil
	}
	return v.retry(func() error { return v.Store.SetUint64(key, value) })
}

// Set stores a value. It stores a vote together with its term, and refuses a second vote in one
// term: raft then does not cast it.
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

// retryPause is the time between two attempts to write.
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
