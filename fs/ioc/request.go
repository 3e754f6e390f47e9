package ioc

import (
	"math"
	"time"
)

// Flags are the flags of a request or conversion. Their names are those of sys$enq in VMS.
type Flags uint32

const (
	NoQueue   Flags = 1 << iota // fail with EAGAIN instead of waiting
	Expedite                    // for NL only: grant without queueing
	QueCvt                      // an upward conversion queues behind the waiting conversions
	HeadQue                     // queue at the head
	AltPR                       // grant PR if the requested mode is not available at once
	AltCW                       // grant CW if the requested mode is not available at once
	NoBAST                      // no blocking notices for this lock
	NoDlckWt                    // the deadlock search ignores its wait
	NoDlckBlk                   // the deadlock search ignores that it blocks others
	// return at once; poll(2) and a notice report the grant, or the notice Failed the error
	Async
	// the lock stays as an orphan lock when its descriptor is closed; it remains persistent through
	// conversions
	Persistent
	// take over an orphan lock of this mode, at once: ENOENT if there is none, EAGAIN if it has
	// another mode
	Adopt
	// with Adopt: only one that this host has left; EAGAIN while a process of this host has a
	// persistent lock
	ThisHost
	// a close or a loss in PW or EX makes the value invalid, unless the lock is persistent;
	// until the next conversion
	IvClose
	// a cycle with this wait is a deadlock only if no thread can release a lock, however long it
	// lasts
	NoDlckTime

	allFlags = 1<<iota - 1
)

// MaxMode is the highest mode number, EX.
const MaxMode = 6

// Forever is the TTL of a conversion that removes the time to live of a lock.
const Forever time.Duration = math.MaxInt64

// Request is the struct of CmdRequest, which takes a lock on a descriptor that has none, and of
// CmdConvert, which changes the mode of one that has.
type Request struct {
	// in: requested, 1..6; out: held (another one with AltPR, AltCW), 0 or the old one while an
	// async request waits
	Mode  uint32
	Flags Flags         // in
	Wait  time.Duration // in: fail with ETIMEDOUT after this time; 0: wait for ever
	// in: the lock is lost this long after the grant; 0: never, or for a conversion as before
	TTL time.Duration

	// Task (in) names the part of its process that requests a new lock, such as a goroutine. The
	// locks of a process do not block its own requests above and below them, unless two different
	// tasks ask. 0 stands for the whole process. A daemon before version 0.4 refuses another number
	// with EINVAL.
	Task uint32

	Token      uint64 // out: the fencing token of the grant
	Generation uint64 // out: commits to the value so far
	Valid      bool   // out: false if a holder of PW or EX died and no value was committed since
}

// DecodeRequest reads a payload. It checks everything that does not depend on the descriptor.
func DecodeRequest(b []byte) (Request, error) {
	if err := expect(b, RequestSize, "request"); err != nil {
		return Request{}, err
	}
	r := Request{
		Mode:       order.Uint32(b),
		Flags:      Flags(order.Uint32(b[4:])),
		Wait:       time.Duration(order.Uint64(b[8:])),
		TTL:        time.Duration(order.Uint64(b[16:])),
		Token:      order.Uint64(b[24:]),
		Generation: order.Uint64(b[32:]),
		Valid:      order.Uint32(b[40:]) != 0,
		Task:       order.Uint32(b[44:]),
	}
	switch {
	case r.Mode > MaxMode:
		return Request{}, malformed("mode %d, at most %d", r.Mode, MaxMode)
	case r.Flags&^allFlags != 0:
		return Request{}, malformed("unknown flags %#x", uint32(r.Flags&^allFlags))
	case r.Flags&(Adopt|ThisHost) == ThisHost:
		return Request{}, malformed("the flag ThisHost without Adopt")
	case r.Wait < 0 || r.TTL < 0:
		return Request{}, malformed("wait %d ns, ttl %d ns: negative", r.Wait, r.TTL)
	case order.Uint32(b[40:]) > 1:
		return Request{}, malformed("padding is not zero")
	}
	return r, nil
}

// Encode writes the struct to b, which must have RequestSize bytes.
func (r Request) Encode(b []byte) {
	_ = b[RequestSize-1]
	order.PutUint32(b, r.Mode)
	order.PutUint32(b[4:], uint32(r.Flags))
	order.PutUint64(b[8:], uint64(r.Wait))
	order.PutUint64(b[16:], uint64(r.TTL))
	order.PutUint64(b[24:], r.Token)
	order.PutUint64(b[32:], r.Generation)
	order.PutUint32(b[40:], 0)
	order.PutUint32(b[44:], r.Task)
	if r.Valid {
		order.PutUint32(b[40:], 1)
	}
}

// Token is the struct of CmdToken: the token and mode of the descriptor's lock. The error is EINVAL
// without a lock, and EIO if the lock is lost.
//
// It is also the struct of CmdCancel, which withdraws an Async request or conversion that waits.
// Then it says which lock remains: none, or the one that was to be converted. The error is EINVAL
// if nothing waits; then the notice of the answer was sent or is on its way.
//
// It is the struct of CmdEndPersistence, after which a persistent lock ends with its descriptor.
// The error is EAGAIN while a conversion waits.
//
// It is the struct of CmdRelease, which does with the lock or the request what the last close would
// do. Copies of the descriptor that other processes have cannot delay that.
//
// And it is the struct of CmdInvalid, which marks the value invalid until the next commit. The
// error is EACCES without PW or EX.
type Token struct {
	Token uint64 // out
	Mode  uint32 // out
}

// DecodeToken reads a payload.
func DecodeToken(b []byte) (Token, error) {
	if err := expect(b, TokenSize, "token"); err != nil {
		return Token{}, err
	}
	t := Token{Token: order.Uint64(b), Mode: order.Uint32(b[8:])}
	if t.Mode > MaxMode || order.Uint32(b[12:]) != 0 {
		return Token{}, malformed("token of mode %d", t.Mode)
	}
	return t, nil
}

// Encode writes the struct to b, which must have TokenSize bytes.
func (t Token) Encode(b []byte) {
	_ = b[TokenSize-1]
	order.PutUint64(b, t.Token)
	order.PutUint32(b[8:], t.Mode)
	order.PutUint32(b[12:], 0)
}
