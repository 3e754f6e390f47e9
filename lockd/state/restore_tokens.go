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

// SkipTokensForAge raises the fencing tokens in proportion to the age of the snapshot that is being
// restored. Call it after [State.ResetForRestore], whose fixed step alone would make two restores
// of one snapshot issue the same tokens.
//
// The age comes from two wall clocks, and either may be wrong by decades. It therefore never takes
// more than a quarter of the remaining tokens, which is about 17 years' worth in a new cluster.
func (s *State) SkipTokensForAge(age time.Duration) error {
	used := s.cur.tokenBase + max(s.cur.lastGrantSeq, s.cur.index)
	if used > grantSeqLimit-restoreTokenStep {
		return ErrTokensExhausted
	}
	wanted := uint64(max(age, 0).Milliseconds()) * skippedGrantsPerSecond / 1000
	s.cur.tokenBase += min(wanted, (grantSeqLimit-used)/4)
	s.changedParts |= partRest
	return nil
}
