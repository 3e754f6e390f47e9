package state

// This file numbers the grants of host locks. The number is the high part of a token, which a host
// completes in table/token.go.

// TokenCountBits is the number of low bits of a token in which a host counts its own grants.
const TokenCountBits = 20

// nextGrantSeq returns the sequence number of a new grant. It is greater than all earlier ones and
// at least the index of the entry.
func (s *State) nextGrantSeq() uint64 {
	s.cur.lastGrantSeq = max(s.cur.lastGrantSeq+1, s.entryIndex)
	return s.cur.lastGrantSeq
}

// TokenBase returns the number that is added to the sequence number of a grant for its token.
func (v *View) TokenBase() uint64 { return v.tokenBase }

// Token returns the token of the grant for a token base, with the host's count at 0.
func (h *HostLock) Token(base uint64) uint64 { return (base + h.GrantSeq) << TokenCountBits }
