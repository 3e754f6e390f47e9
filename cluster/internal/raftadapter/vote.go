package raftadapter

import (
	"github.com/hashicorp/raft"
)

// This file makes each vote name its candidate by the ID of that host. It does not decide on a
// vote: raft does, and storage/vote_store.go refuses a second one in a term. Which hosts may vote
// is decided by voter_review.go in package cluster.
//
// raft (v1.8.0) uses an address instead. It stores the Addr of the request for a vote, and gives
// the same vote again to a request of that term with the same Addr, whatever log the sender has.
// But a host may come back at an address that another host had. It then got votes that were meant
// for the other host, so one term had two leaders, and one of them lacked acknowledged entries.
//
// So the raft of a host never sees an address for a candidate:
//
//   - The Addr of an incoming request is replaced by its ID (correctVoteRequest).
//   - The Addr of an outgoing request is this host's ID (RequestVote), for voters that run the
//     first release. Its address goes into Candidate, which they do not read then.
//   - This host's vote for itself is stored with its ID (storage.VoteStore).
//
// The first release (commit 2620714) named candidates by their addresses: its hosts send their
// address as Addr, and store and compare the Addr of a request. Hosts can be upgraded and taken
// back in any order, because one rule decides in every mix: a second vote in a term needs the Addr
// of the first. An ID differs from every other ID and from every address, so the rule can fail for
// two addresses only:
//
//	stored by       for a candidate of    asked by a candidate of
//	this version    either                either                     two IDs, or an ID and an
//	                                                                 address: refused
//	2620714         this version          either                     likewise
//	2620714         2620714               this version               an address and an ID: refused
//	2620714         2620714               2620714                    two addresses: as unsafe as
//	                                                                 without this version
//
// Another version may read the vote than the one that stored it. This version takes an address for
// a vote for an unknown host: it gives no other vote in that term. It needs none, since a host asks
// once in each term.
//
// In the last case the voter and the candidate both run 2620714, and the candidate comes to an
// address at which another host, or the voter itself, was a candidate in the very same term. To
// prevent this too, the hosts of this version would have to refuse their votes to those of 2620714.
// A cluster that is half upgraded would then often have no leader after the failure of one host. So
// no address should change until all hosts are upgraded.

// voteRequest is raft's request for a vote. raft marks Candidate as deprecated, but no other field
// has space for the address.
type voteRequest struct {
	raft.RPCHeader
	Term                      uint64
	Candidate                 []byte
	LastLogIndex, LastLogTerm uint64
	LeadershipTransfer        bool
}

// correctVoteRequest makes a request for a vote name its sender by ID, and notes the address that
// it tells.
//
// It also hides the ID from raft's check of the configuration. raft refuses a candidate that has no
// vote in the voter's own configuration. That one is old if the voter was away while others got
// their votes, and only a leader can change it. A living majority would then elect no leader.
func (t *Transport) correctVoteRequest(r *raft.RequestVoteRequest) {
	t.book.NoteAddress(string(r.ID), string((*voteRequest)(r).Candidate))
	r.Addr, r.ID = r.ID, nil
	if t.raft().State() != raft.Leader {
		t.contactBeforeVotes.CompareAndSwap(nil, new(t.raft().LastContact()))
	}
}

// correctPreVoteRequest makes a request for a pre-vote name its sender by ID. raft still refuses a
// candidate that it does not know, but the elections of StartElection need no pre-vote.
func (t *Transport) correctPreVoteRequest(r *raft.RequestPreVoteRequest) {
	t.book.NoteAddress(string(r.ID), string(r.Addr))
	r.Addr = r.ID
}

// RequestVote asks another host for its vote. It names this host by its ID. raft takes over the
// term of the answer.
func (t *Transport) RequestVote(id raft.ServerID, at raft.ServerAddress, req *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse) error {
	defer func() {
		if t.OnVoteResponse != nil {
			t.OnVoteResponse(id, req.Term, resp.Granted)
		}
	}()
	if t.isContradicted.Load() { // as the leader, this host would stop all the others
		return ErrContradiction
	}
	named := *req // a copy, since raft reads req meanwhile
	named.Addr = req.ID
	if err := retryStaleConn(func() error { return t.NetworkTransport.RequestVote(id, at, &named, resp) }); err != nil {
		return err
	}
	return t.checkTerm(resp.Term)
}

// RequestPreVote asks another host whether it would give its vote.
func (t *Transport) RequestPreVote(id raft.ServerID, at raft.ServerAddress, req *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse) error {
	if err := retryStaleConn(func() error { return t.NetworkTransport.RequestPreVote(id, at, req, resp) }); err != nil {
		return err
	}
	return t.checkTerm(resp.Term)
}

// DecodePeer returns the address of a leader or candidate. A candidate is named by its ID, and raft
// compares the result with the leader's address: while it has a leader, it refuses its vote to all
// others.
func (t *Transport) DecodePeer(peer []byte) raft.ServerAddress {
	if l := t.Leader(); l.ID != "" && string(l.ID) == string(peer) {
		return l.Address
	}
	return t.NetworkTransport.DecodePeer(peer)
}
