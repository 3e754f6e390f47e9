package state

// This file assigns sequence numbers to grants of host locks. The number is the high part of a
// fencing token; the host adds the low part in table/token.go.

// TokenCountBits is the number of low bits in a fencing token that count a host's local grants.
const TokenCountBits = 20

// nextGrantSeq returns the sequence number of a new grant. It is greater than all earlier ones and
// at least the index of the entry.
func (s *State) nextGrantSeq() uint64 {
	s.cur.lastGrantSeq = max(s.cur.lastGrantSeq+1, s.entryIndex)
	return s.cur.lastGrantSeq
}

// TokenBase returns the offset that is added to a grant's sequence number to form its fencing
// token. It increases when a cluster is restored from a snapshot.
func (v *View) TokenBase() uint64 { return v.tokenBase }

// Token returns the lowest fencing token of this host lock, the one whose local grant count is 0.
// Pass the result of [View.TokenBase] as base.
func (h *HostLock) Token(base uint64) uint64 { return (base + h.GrantSeq) << TokenCountBits }
