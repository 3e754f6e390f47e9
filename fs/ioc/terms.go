package ioc

import "time"

// MaxNote is the length of the longest note, in bytes.
const MaxNote = TermsSize - termsHead

// MaxTime is the longest Time of Terms.
const MaxTime = 10 * 365 * 24 * time.Hour

// TermsOp says what CmdTerms does.
type TermsOp uint32

const (
	// SetTerms makes the descriptor's lock persistent, with Time, Note and Key, or replaces the terms
	// of its hold. The lock keeps its token. The error is EPERM for a key on a fenced lock.
	SetTerms TermsOp = iota + 1
	// CheckKey returns the status of the lock with Key.
	CheckKey
	// Reclaim gives the orphan lock with Key to a descriptor without a lock, or for Key 0 a hold. The
	// lock stays persistent, so EndPersistence must precede its release. The error is EAGAIN while a
	// session still has the lock, and during a lock delay.
	Reclaim
	// ReclaimLocalHold is Reclaim for a hold that was made on this host.
	ReclaimLocalHold
)

// HasOwner is a flag of Terms whose Note names an owner. It makes a daemon before version 0.7, which
// would ignore the owner, fail with EINVAL.
const HasOwner Flags = 1 << 31

// KeyStatus is a set of facts about a keyed lock.
type KeyStatus uint32

const (
	KeyOrphaned KeyStatus = 1 << iota // it can be reclaimed
	KeyRevoked                        // the holder is asked to release it; Note is the reason
)

// Terms is the struct of CmdTerms, which serves `lockfs hold` and `lockfs run --max-outage`. It needs
// format level 5 (EOPNOTSUPP), and a daemon before version 0.6 answers ENOTTY.
//
// A persistent lock with terms expires when it has been an orphan lock for its Time. Without a key
// it is a hold. With a key, nobody but its holder can adopt or revoke it, except by force. Work
// under a keyed lock may continue until Time after the end of the lease: add Left and Time to
// CLOCK_BOOTTIME as read before a call of CheckKey, unless Left is 0.
//
// All operations but SetTerms work on any descriptor of the file, and concern only the locks of the
// calling user. If there is no such lock, the error is ENOKEY.
//
// The Note of a hold may start with its owner, as a Go string literal: [lockfs owner="job-17"].
// Only a caller whose Note names the same owner can reclaim that hold, and Adopt ignores it.
type Terms struct {
	Op    TermsOp
	Flags Flags         // in: HasOwner, and for Reclaim NoBAST and NoDlckBlk
	Key   uint64        // in: a random number; 0 for a hold
	Time  time.Duration // in: 0, only for a hold: no end
	Note  string        // in for a hold, out for KeyRevoked

	Status     KeyStatus     // out
	Left       time.Duration // out: the rest of the lease if this host has the lock, else 0
	SessionTTL time.Duration // out
}

// DecodeTerms reads a payload.
func DecodeTerms(b []byte) (Terms, error) {
	if err := expect(b, TermsSize, "terms"); err != nil {
		return Terms{}, err
	}
	t := Terms{
		Op: TermsOp(order.Uint32(b)), Flags: Flags(order.Uint32(b[4:])), Key: order.Uint64(b[8:]), Time: time.Duration(order.Uint64(b[16:])),
		Left: time.Duration(order.Uint64(b[24:])), SessionTTL: time.Duration(order.Uint64(b[32:])), Status: KeyStatus(order.Uint32(b[40:])),
	}
	switch {
	case t.Op < SetTerms || t.Op > ReclaimLocalHold || t.Flags&^(NoBAST|NoDlckBlk|HasOwner) != 0:
		return Terms{}, malformed("terms with operation %d and flags %#x", t.Op, uint32(t.Flags))
	case t.Time < 0 || t.Time > MaxTime || t.Op == SetTerms && t.Key != 0 && t.Time == 0:
		return Terms{}, malformed("terms with a time of %d ns", t.Time)
	case t.Op == CheckKey && t.Key == 0, t.Op == ReclaimLocalHold && t.Key != 0:
		return Terms{}, malformed("the key does not fit operation %d", t.Op)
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
