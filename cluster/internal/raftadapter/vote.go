package raftadapter

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// This file makes every vote identify its candidate by host ID. It does not decide how to vote:
// raft does that, and storage/vote_store.go refuses a second vote in the same term. Which hosts are
// voters is decided by voter_review.go in package cluster.
//
// Raft (v1.8.0) identifies candidates by address. It stores the Addr of a vote request, and grants
// the vote again to any request with the same term and Addr, regardless of the sender's log. But a
// host can come back at an address that another host used to have. It would then receive votes
// meant for that host, so one term could have two leaders, one of which lacks acknowledged entries.
//
// So raft never sees a candidate's address:
//
//   - In an incoming request, Addr is replaced by the ID (correctVoteRequest).
//   - In an outgoing request, Addr is this host's ID (RequestVote), for the benefit of voters that
//     run the first release. The address goes into Candidate, which they then ignore.
//   - This host's vote for itself is stored with its ID (storage.VoteStore).
//
// The first release (commit 2620714) identified candidates by address: its hosts send their address
// as Addr, and store and compare the Addr of a request. Hosts can be upgraded and downgraded in any
// order, because the same rule applies in every mix: a second vote in a term requires the same Addr
// as the first. An ID differs from every other ID and from every address, so the rule can fail only
// when two addresses are compared:
//
//	stored by       for a candidate of    asked by a candidate of
//	this version    either                either                     two IDs, or an ID and an
//	                                                                 address: refused
//	2620714         this version          either                     likewise
//	2620714         2620714               this version               an address and an ID: refused
//	2620714         2620714               2620714                    two addresses: as unsafe as
//	                                                                 without this version
//
// A vote may be read by a different version from the one that stored it. This version treats a
// stored address as a vote for an unknown host, and grants no other vote in that term. That costs
// at most one election.
//
// In the table's last row, the voter and the candidate both run 2620714, and the candidate has
// moved to an address at which another host, or the voter itself, campaigned in the very same term.
// To prevent that too, hosts of this version would have to refuse to vote for hosts of 2620714, and
// a half-upgraded cluster would often be left without a leader after a single failure. So no
// address should change until all hosts are upgraded.

// voteRequest mirrors raft.RequestVoteRequest, to give access to the deprecated Candidate field.
// Our requests put the candidate's ID in Addr, so Candidate is the only field left to tell the
// voter the candidate's address.
type voteRequest struct {
	raft.RPCHeader
	Term                      uint64
	Candidate                 []byte
	LastLogIndex, LastLogTerm uint64
	LeadershipTransfer        bool
}

// correctVoteRequest rewrites a vote request so that raft stores the vote under the candidate's ID
// instead of its address. It saves the address in the address book, and moves the ID into the Addr
// field.
//
// With the ID field empty, raft also skips checking that the candidate is a voter. That is
// intended. This host may have missed the candidate's promotion, and cannot learn of it until there
// is a leader, so the check could block the election forever.
func (t *Transport) correctVoteRequest(r *raft.RequestVoteRequest) {
	t.book.NoteAddress(string(r.ID), string((*voteRequest)(r).Candidate))
	r.Addr, r.ID = r.ID, nil
	if t.raft().State() != raft.Leader {
		t.contactBeforeVotes.CompareAndSwap(nil, new(t.raft().LastContact()))
	}
}

// correctPreVoteRequest rewrites an incoming pre-vote request to identify the candidate by ID.
//
// If this host's configuration is stale, raft may reject a valid candidate's pre-vote. That is
// harmless, because only the library's fallback elections use pre-votes. Elections normally come
// from StartElection, which skips that phase.
//
// It returns an error while this host is voting (see IsVoting). On slow disks, an election outlasts
// the library's timeout, and a fallback election would disrupt it.
func (t *Transport) correctPreVoteRequest(r *raft.RequestPreVoteRequest) error {
	if t.writes.isVoting() {
		return errors.New("an election is in progress")
	}
	t.book.NoteAddress(string(r.ID), string(r.Addr))
	r.Addr = r.ID
	return nil
}

// RequestVote asks another host for its vote. It sends this host's ID in place of its address,
// because another host may later reuse the address. It also validates the term in the response,
// because raft would adopt any later term without checking it.
func (t *Transport) RequestVote(id raft.ServerID, at raft.ServerAddress, req *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse) error {
	defer func() {
		if t.OnVoteResponse != nil {
			t.OnVoteResponse(id, req.Term, resp.Granted)
		}
	}()
	if t.isContradicted.Load() { // if elected, this diverged host would stop all the others
		return ErrContradiction
	}
	named := *req // copy, because raft reads req concurrently
	named.Addr = req.ID
	ask := func() error { return t.NetworkTransport.RequestVote(id, at, &named, resp) }
	start := time.Now()
	err := retryStaleConn(ask)
	// A slow disk can take longer to store a vote than the transport waits. The voter grants the
	// same vote again.
	hasTimedOut := err != nil && time.Since(start) >= t.config.Timeout
	if hasTimedOut && t.raft().State() == raft.Candidate && t.raft().CurrentTerm() == req.Term {
		err = retryStaleConn(ask)
	}
	if err != nil {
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

// DecodePeer returns the address of a leader or a candidate. It also translates the current
// leader's ID to its address.
//
// A follower that has a leader grants votes only to that same host, which raft recognizes by
// address. Our vote requests carry an ID instead, so without the translation a follower would
// reject its own leader's bid for reelection.
func (t *Transport) DecodePeer(peer []byte) raft.ServerAddress {
	if l := t.Leader(); l.ID != "" && string(l.ID) == string(peer) {
		return l.Address
	}
	return t.NetworkTransport.DecodePeer(peer)
}
