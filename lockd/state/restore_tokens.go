package state

import (
	"errors"
	"time"
)

const (
	// restoreTokenStep is how many grant sequence numbers every restore skips.
	restoreTokenStep = 1 << 36
	// skippedGrantsPerSecond is how many more it skips for each second of the snapshot's age.
	skippedGrantsPerSecond = 4096
	// grantSeqLimit bounds the high part of a fencing token, so that a token fits an int64.
	grantSeqLimit = 1 << (63 - TokenCountBits)
)

// ErrTokensExhausted means that a restored cluster would have too few fencing tokens left.
var ErrTokensExhausted = errors.New("its fencing tokens are too close to 2^63 after many successive restores; " +
	"create a new cluster, copy the values, and reset the tokens that your resources have stored")

// tokenEpoch is the time from which SkipTokensUntil counts. It must never change.
var tokenEpoch = time.Date(2025, time.January, 1, 0, 0, 0, 0, time.UTC)

// SkipTokensUntil raises the fencing tokens as if the old cluster had issued skippedGrantsPerSecond
// from tokenEpoch until the snapshot was saved. Call it between [State.ResetForRestore] and
// [State.SkipTokensForAge]. The tokens then depend on the time of the restore, and not on the choice
// of snapshot. By age alone, restoring a newer snapshot after an older one would lower them.
//
// A restored cluster is ahead of that count by the fixed step of each restore so far. The state
// records this lead, so that the same holds for the snapshots of the new cluster.
//
// The clock may be wrong, so it never skips more than a quarter of all tokens.
func (s *State) SkipTokensUntil(saved time.Time) {
	sinceEpoch := min(grantsSkippedIn(saved.Sub(tokenEpoch)), grantSeqLimit/4)
	wanted := s.cur.tokenLead + restoreTokenStep + sinceEpoch
	if used := s.usedGrants(); used < wanted {
		s.cur.tokenBase += wanted - used
	}
	s.cur.tokenLead = s.usedGrants() - sinceEpoch
	s.changedParts |= partRest
}

// SkipTokensForAge raises the fencing tokens in proportion to the age of the snapshot that is being
// restored. Call it after [State.ResetForRestore], whose fixed step alone would make two restores
// of one snapshot issue the same tokens.
//
// The age comes from two wall clocks, and either may be wrong by decades. It therefore never takes
// more than a quarter of the remaining tokens, which is about 17 years' worth in a new cluster.
func (s *State) SkipTokensForAge(age time.Duration) error {
	used := s.usedGrants()
	if used > grantSeqLimit-restoreTokenStep {
		return ErrTokensExhausted
	}
	s.cur.tokenBase += min(grantsSkippedIn(age), (grantSeqLimit-used)/4)
	s.changedParts |= partRest
	return nil
}

// usedGrants returns an upper bound on the high part of the tokens issued or skipped so far.
func (s *State) usedGrants() uint64 {
	return s.cur.tokenBase + max(s.cur.lastGrantSeq, s.cur.index)
}

func grantsSkippedIn(d time.Duration) uint64 {
	return uint64(max(d, 0).Milliseconds()) * skippedGrantsPerSecond / 1000
}
