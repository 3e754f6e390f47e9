package ioc

import "time"

// NoGrace is the Grace of a Lease that withdraws an announcement.
const NoGrace time.Duration = -1

// Lease is the struct of CmdLease, which tells how long this host may still act on its locks. The
// daemon answers at once, also without contact with its cluster. A daemon before version 0.4
// answers ENOTTY.
//
// Add Left to CLOCK_BOOTTIME as read before the call, and ask again from time to time. Work that
// has ended by that time has ended before another host gets the lock, even if the daemon is
// stopped. Package fs/lease does this. If many holders of a host ask, Left ends up to a tenth of
// the session early.
type Lease struct {
	// Grace is in. A positive one announces that the holder ends its work within this time after a
	// loss, and then closes the descriptor. If the lock is revoked, its time to live ends or the
	// daemon stops, the next request waits for that close, at most for one session. That also holds
	// for the byte ranges that F_OFD_SETLK has given the descriptor. The announcement ends with the
	// lock. 0 changes nothing.
	Grace time.Duration

	Left       time.Duration // out: 0 without a lease
	SessionTTL time.Duration // out
	Session    uint64        // out: the present session of the host; 0 if it has none
	State      State         // out: Held, LostLock, or Unlocked for all other states
}

// DecodeLease reads a payload.
func DecodeLease(b []byte) (Lease, error) {
	if err := expect(b, LeaseSize, "lease"); err != nil {
		return Lease{}, err
	}
	l := Lease{
		Grace: time.Duration(order.Uint64(b)), Left: time.Duration(order.Uint64(b[8:])),
		SessionTTL: time.Duration(order.Uint64(b[16:])), Session: order.Uint64(b[24:]), State: State(order.Uint32(b[32:])),
	}
	if l.Grace < NoGrace || order.Uint32(b[36:]) != 0 {
		return Lease{}, malformed("lease with a grace of %d ns, or padding that is not zero", l.Grace)
	}
	return l, nil
}

// Encode writes the struct to b, which must have LeaseSize bytes.
func (l Lease) Encode(b []byte) {
	_ = b[LeaseSize-1]
	order.PutUint64(b, uint64(l.Grace))
	order.PutUint64(b[8:], uint64(l.Left))
	order.PutUint64(b[16:], uint64(l.SessionTTL))
	order.PutUint64(b[24:], l.Session)
	order.PutUint32(b[32:], uint32(l.State))
	order.PutUint32(b[36:], 0)
}
