package ioc

import (
	"math"
	"time"
)

// Flags modify a lock request or conversion. The names come from the VMS lock manager's sys$enq.
type Flags uint32

const (
	NoQueue   Flags = 1 << iota // fail with EAGAIN instead of waiting
	Expedite                    // for NL only: grant without queueing
	QueCvt                      // an upward conversion queues behind the waiting conversions
	HeadQue                     // queue at the head
	AltPR                       // grant PR if the requested mode is not available immediately
	AltCW                       // grant CW if the requested mode is not available immediately
	NoBAST                      // no blocking notices for this lock
	NoDlckWt                    // deadlock detection ignores that this request waits
	NoDlckBlk                   // deadlock detection ignores that this lock blocks others
	// Async makes the call return immediately. A later grant is reported through poll(2) and a
	// notice, and a failure through a Failed notice.
	Async
	// Persistent requests a lock that outlives its descriptor. When the descriptor is closed, the
	// lock becomes an orphan lock. It remains persistent across conversions.
	Persistent
	// Adopt takes over an orphan lock of the requested mode, without waiting. The error is ENOENT
	// if there is none, and EAGAIN if it has a different mode.
	Adopt
	// ThisHost, combined with Adopt, adopts only a lock that was orphaned on this host. If there is
	// none because a local process still holds the persistent lock, the request fails with EAGAIN.
	ThisHost
	// IvClose marks the value invalid if the lock is closed or lost while in PW or EX. The flag has
	// no effect on a persistent lock, and lasts until the next conversion.
	IvClose
	// NoDlckTime exempts the request from --deadlock-wait. Normally, a wait cycle that lasts that
	// long may be treated as a deadlock even if it could still resolve itself. A cycle that
	// includes this request is broken only if no thread can release any lock in the cycle.
	NoDlckTime

	allFlags = 1<<iota - 1
)

// MaxMode is the highest mode number, EX.
const MaxMode = 6

// Forever is a special TTL. Passing it in a conversion removes the lock's TTL.
const Forever time.Duration = math.MaxInt64

// Request is the argument of CmdRequest, which takes a lock on a descriptor that has none, and of
// CmdConvert, which changes the mode of an existing lock.
type Request struct {
	// Mode is the requested mode (1 to 6) on input. On output, it is the mode held, which can
	// differ from the requested one if AltPR or AltCW is set. It is 0 while an Async request waits,
	// and the old mode while an Async conversion waits.
	Mode  uint32
	Flags Flags         // in
	Wait  time.Duration // in: fail with ETIMEDOUT after this time; 0 waits forever
	// TTL is an input that limits how long the lock lasts after it is granted. A TTL of 0 means no
	// limit for a new lock, and leaves the TTL unchanged in a conversion.
	TTL time.Duration

	// Task identifies the part of a process, such as a goroutine, that is requesting a new lock.
	// The caller sets it, and 0 stands for the whole process. Normally, a process can lock both a
	// directory and a file below that directory without blocking itself. Locks of different tasks
	// get no such exemption.
	Task uint32

	Token      uint64 // out: the fencing token of the grant
	Generation uint64 // out: the value's generation, which each commit increases
	Valid      bool   // out: false if a holder of PW or EX died and no value was committed since
}

// DecodeRequest decodes the argument of CmdRequest or CmdConvert, and validates everything that
// does not depend on the descriptor. b must have RequestSize bytes.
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

// Token is the argument of CmdToken, which returns the fencing token and mode of the descriptor's
// lock. The error is EINVAL if there is no lock, and EIO if it has been lost.
//
// These commands take a Token too:
//
//   - CmdCancel withdraws a waiting Async request or conversion, and returns the lock that remains:
//     none, or the one that was to be converted. The error is EINVAL if nothing is waiting, in
//     which case the notice with the result has been queued or soon will be.
//   - CmdEndPersistence turns a persistent lock into an ordinary one. The error is EAGAIN while a
//     conversion is waiting.
//   - CmdRelease releases the lock or withdraws the request as the last close would, even if other
//     processes still have copies of the descriptor.
//   - CmdInvalid marks the value invalid until the next commit. The error is EACCES without PW or
//     EX.
type Token struct {
	Token uint64 // out
	Mode  uint32 // out
}

// DecodeToken decodes and validates a Token struct. b must have TokenSize bytes.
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
