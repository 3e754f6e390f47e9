package ioc

import "time"

// NoGrace is the value of Lease.Grace that withdraws an announced grace period. It also says that the
// caller has stopped watching the lock, so that the default fence applies again.
const NoGrace time.Duration = -1

// NoticeGrace is the value of Lease.Grace for a holder that makes no promise to stop. After a
// revocation or a shutdown, the next holder waits up to a second, so that this one can learn of its
// loss first.
const NoticeGrace = time.Microsecond

// LeaderGrace is the value of Lease.Grace for a leader with a TTL. It is like NoticeGrace, but the
// next holder waits up to 3 seconds for the descriptor to be closed. Unlike with a promise to stop,
// nobody waits after the TTL has expired.
const LeaderGrace time.Duration = -2

// IgnoresLoss is like NoGrace, but exempts the descriptor from the default fence for good.
const IgnoresLoss time.Duration = -3

// Lease is the argument of CmdLease, which reports how much longer this host may use its locks. The
// daemon replies immediately, even if it is partitioned from its cluster.
//
// To get a deadline, read CLOCK_BOOTTIME before the call and add Left. Repeat the call periodically
// to get a later deadline. Work that finishes by the deadline has finished before another host gets
// the lock, even if the daemon hangs. Package fs/lease implements this.
//
// If many holders on a host use CmdLease, the daemon reduces Left by up to a tenth of the session
// TTL. They need the extra time because they compete for the CPU when they all stop together.
type Lease struct {
	// Grace, if positive, is the caller's promise to stop its work and close the descriptor within
	// this time after losing the lock. The promise lasts as long as the lock. Passing 0 leaves an
	// earlier promise in effect.
	//
	// The next holder then waits for the descriptor to be closed, for at most one session TTL. This
	// applies when the lock is revoked, when Request.TTL runs out, and when the daemon shuts down.
	// It also covers byte ranges locked through the descriptor with F_OFD_SETLK.
	Grace time.Duration

	Left       time.Duration // out: time left on the lease, or 0 if there is none
	SessionTTL time.Duration // out
	Session    uint64        // out: the host's current session, or 0 if it has none
	State      State         // out: Held, LostLock, or Unlocked for all other states

	// AsksDrain asks the daemon to fill in Draining. It is optional because a program may reject a
	// reply with flags that it does not know.
	AsksDrain bool
	// Draining is set in the reply if the daemon is shutting down and waits for its locks to be
	// released. A holder that would otherwise keep its lock indefinitely should release it.
	Draining bool
}

// The bits of the flags field in struct lockfs_lease.
const (
	leaseAskDrain = 1 << 0
	leaseDraining = 1 << 1
)

// DecodeLease decodes and validates the argument of CmdLease. b must have LeaseSize bytes.
func DecodeLease(b []byte) (Lease, error) {
	if err := expect(b, LeaseSize, "lease"); err != nil {
		return Lease{}, err
	}
	l := Lease{
		Grace: time.Duration(order.Uint64(b)), Left: time.Duration(order.Uint64(b[8:])),
		SessionTTL: time.Duration(order.Uint64(b[16:])), Session: order.Uint64(b[24:]), State: State(order.Uint32(b[32:])),
	}
	flags := order.Uint32(b[36:])
	if l.Grace < IgnoresLoss || flags&^(leaseAskDrain|leaseDraining) != 0 {
		return Lease{}, malformed("lease with a grace of %d ns and flags %#x", l.Grace, flags)
	}
	l.AsksDrain = flags&leaseAskDrain != 0
	l.Draining = flags&leaseDraining != 0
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

	var flags uint32
	if l.AsksDrain {
		flags |= leaseAskDrain
	}
	if l.Draining {
		flags |= leaseDraining
	}
	order.PutUint32(b[36:], flags)
}
