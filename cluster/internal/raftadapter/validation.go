package raftadapter

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// This file validates requests from other hosts before raft sees them.

// ErrMalformed is the error for a message that no host of this cluster would send.
var ErrMalformed = errors.New("the message is malformed")

// maxTerms is how many terms another host may be ahead of this one. It is larger than any number of
// elections that this host could have missed while it was down. The limit keeps a bad message from
// using up all term numbers, after which no leader could ever be elected.
const maxTerms = 1 << 32

func (t *Transport) checkTerm(term uint64) error {
	if now := t.raft().CurrentTerm(); term > now && term-now > maxTerms {
		return fmt.Errorf("%w: term %d, where this host knows of term %d", ErrMalformed, term, now)
	}
	return nil
}

func (t *Transport) checkCandidate(id []byte, term uint64) error {
	if len(id) == 0 {
		return fmt.Errorf("%w: a candidate without an ID", ErrMalformed)
	}
	return t.checkTerm(term)
}

// validateRequest returns an error if a request is malformed.
func (t *Transport) validateRequest(command any) error {
	switch r := command.(type) {
	case *raft.AppendEntriesRequest:
		if err := validateEntries(r); err != nil {
			return err
		}
		return t.checkTerm(r.Term)
	case *raft.RequestVoteRequest:
		return t.checkCandidate(r.ID, r.Term)
	case *raft.RequestPreVoteRequest:
		return t.checkCandidate(r.ID, r.Term)
	case *raft.InstallSnapshotRequest:
		isReadable := r.SnapshotVersion == raft.SnapshotVersionMax && r.Size >= 0
		hasValidIndexes := r.LastLogIndex != 0 && r.ConfigurationIndex <= r.LastLogIndex
		if !isReadable || !hasValidIndexes || r.LastLogTerm > r.Term {
			return fmt.Errorf("%w: a snapshot of entry %d", ErrMalformed, r.LastLogIndex)
		}
		if err := validateConfiguration(r.Configuration); err != nil {
			return err
		}
		return t.checkTerm(r.Term)
	}
	return nil
}

// validateEntries returns an error unless r's entries are consecutive, no newer than r's term, and
// of a known type.
func validateEntries(r *raft.AppendEntriesRequest) error {
	for i, l := range r.Entries {
		isConsecutive := l != nil && l.Index == r.PrevLogEntry+1+uint64(i) && l.Index != 0
		if !isConsecutive || l.Term > r.Term {
			return fmt.Errorf("%w: entry %d after entry %d", ErrMalformed, i, r.PrevLogEntry)
		}
		switch l.Type {
		case raft.LogCommand, raft.LogNoop, raft.LogBarrier:
		case raft.LogConfiguration:
			if err := validateConfiguration(l.Data); err != nil {
				return err
			}
		default:
			return fmt.Errorf("%w: entry %d is of type %d", ErrMalformed, l.Index, l.Type)
		}
	}
	return nil
}

// validateConfiguration checks an encoded configuration from an entry or a snapshot, using the
// rules that raft applies to configurations that it proposes itself.
func validateConfiguration(b []byte) (err error) {
	defer func() {
		if r := recover(); r != nil { // raft panics if it cannot decode a configuration
			err = fmt.Errorf("%w: %v", ErrMalformed, r)
		}
	}()

	ids := map[raft.ServerID]bool{}
	addresses := map[raft.ServerAddress]bool{}
	voters := 0
	for _, s := range raft.DecodeConfiguration(b).Servers {
		isIncomplete := s.ID == "" || s.Address == ""
		isDuplicate := ids[s.ID] || addresses[s.Address]
		hasValidSuffrage := s.Suffrage == raft.Voter || s.Suffrage == raft.Nonvoter
		if isIncomplete || isDuplicate || !hasValidSuffrage {
			return fmt.Errorf("%w: host %q at %q is not a valid member", ErrMalformed, s.ID, s.Address)
		}
		ids[s.ID] = true
		addresses[s.Address] = true
		if s.Suffrage == raft.Voter {
			voters++
		}
	}
	if voters == 0 {
		return fmt.Errorf("%w: a cluster without voters", ErrMalformed)
	}
	return nil
}
