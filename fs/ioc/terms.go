package ioc

import "time"

// MaxNote is the maximum length of Terms.Note, in bytes.
const MaxNote = TermsSize - termsHead

// MaxTime is the maximum value of Terms.Time.
const MaxTime = 10 * 365 * 24 * time.Hour

// TermsOp selects the operation that CmdTerms performs.
type TermsOp uint32

const (
	// SetTerms makes the descriptor's lock persistent with the given Time, Note and Key, or
	// replaces the options of an existing hold. The lock keeps its token. Setting a key on a fenced
	// lock fails with EPERM.
	SetTerms TermsOp = iota + 1
	// CheckKey returns the status of the keyed lock that has the given Key.
	CheckKey
	// Reclaim attaches an orphan lock to a descriptor that has no lock. It selects the keyed lock
	// with the given Key. If Key is 0, it selects a hold instead. The lock stays persistent, so
	// closing the descriptor makes it an orphan again unless you call EndPersistence first. Reclaim
	// fails with EAGAIN while a session still holds the lock, and during a lock delay.
	Reclaim
	// ReclaimLocalHold attaches a hold to a descriptor that has no lock. Unlike Reclaim, it accepts
	// only a hold that was created on this host.
	ReclaimLocalHold
	// Do not use the next number: the `lockfs hold` of version 0.12 sends it, and accepts EINVAL.
)

// HasOwner must be set in Terms.Flags if the Note names an owner.
const HasOwner Flags = 1 << 31

// KeyStatus is a set of flags that describe the state of a keyed lock.
type KeyStatus uint32

const (
	KeyOrphaned KeyStatus = 1 << iota // the lock is an orphan and can be reclaimed
	KeyRevoked                        // the holder has been asked to release it; Note is the reason
)

// Terms is the argument of CmdTerms, which implements `lockfs hold` and `lockfs run --max-outage`.
// "Terms" is an older word for hold options: a duration (Time), a note and a key.
//
// A persistent lock with these options expires once it has been an orphan for Time. Without a key,
// it is a hold. With a key, it can be adopted only by presenting that key. Revoking a keyed lock
// only asks its holder to release it, unless the revocation is forced.
//
// Work under a keyed lock may continue for Time beyond the end of the lease. To get that deadline,
// read CLOCK_BOOTTIME and then call CheckKey, which sets Left to the time left on the lease. The
// deadline is the clock reading plus Left plus Time. If Left is 0, the call yields no new deadline.
//
// CheckKey, Reclaim and ReclaimLocalHold work on any descriptor of the file, and apply only to the
// calling user's locks. They fail with ENOKEY if none of those locks matches.
//
// A hold's Note may start with an owner, quoted as a Go string literal: [lockfs owner="job-17"]. To
// take over such a hold, use Reclaim or ReclaimLocalHold with the same owner in Note. CmdRequest
// with the Adopt flag ignores holds that have an owner.
type Terms struct {
	Op    TermsOp
	Flags Flags         // in: HasOwner; for Reclaim, also NoBAST and NoDlckBlk
	Key   uint64        // in: a random number; 0 for a hold
	Time  time.Duration // in: lifetime as an orphan; 0 (holds only) means unlimited
	Note  string        // in: a hold's note; out: the reason for KeyRevoked

	Status     KeyStatus     // out
	Left       time.Duration // out: time left on the lease if this host has the lock, else 0
	SessionTTL time.Duration // out
}

// DecodeTerms decodes and validates the argument of CmdTerms. b must have TermsSize bytes.
func DecodeTerms(b []byte) (Terms, error) {
	if err := expect(b, TermsSize, "terms"); err != nil {
		return Terms{}, err
	}
	t := Terms{
		Op: TermsOp(order.Uint32(b)), Flags: Flags(order.Uint32(b[4:])), Key: order.Uint64(b[8:]), Time: time.Duration(order.Uint64(b[16:])),
		Left: time.Duration(order.Uint64(b[24:])), SessionTTL: time.Duration(order.Uint64(b[32:])), Status: KeyStatus(order.Uint32(b[40:])),
	}
	isKeyWithoutTime := t.Op == SetTerms && t.Key != 0 && t.Time == 0
	switch {
	case t.Op < SetTerms || t.Op > ReclaimLocalHold || t.Flags&^(NoBAST|NoDlckBlk|HasOwner) != 0:
		return Terms{}, malformed("terms with operation %d and flags %#x", t.Op, uint32(t.Flags))
	case t.Time < 0 || t.Time > MaxTime || isKeyWithoutTime:
		return Terms{}, malformed("terms with a time of %d ns", t.Time)
	case t.Op == CheckKey && t.Key == 0, t.Op == ReclaimLocalHold && t.Key != 0:
		return Terms{}, malformed("invalid key for operation %d", t.Op)
	}
	var err error
	t.Note, err = text(b, termsHead, order.Uint32(b[44:]), "terms")
	return t, err
}

// Encode writes the struct to b, which must have TermsSize bytes.
func (t Terms) Encode(b []byte) {
	_ = b[TermsSize-1]
	order.PutUint32(b, uint32(t.Op))
	order.PutUint32(b[4:], uint32(t.Flags))
	order.PutUint64(b[8:], t.Key)
	order.PutUint64(b[16:], uint64(t.Time))
	order.PutUint64(b[24:], uint64(t.Left))
	order.PutUint64(b[32:], uint64(t.SessionTTL))
	order.PutUint32(b[40:], uint32(t.Status))
	order.PutUint32(b[44:], putText(b, termsHead, t.Note))
}
