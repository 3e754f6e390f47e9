// Package memory counts, by user, the memory that a daemon keeps for the programs of its host: open
// files, uncommitted values, unread notices, listings and waiting requests. Locks and the tree have
// limits of their own.
//
// The holder of such a thing asks the [Ledger] before it keeps more. If that is refused, the
// program gets ENOMEM, or loses its oldest notices. The sizes are estimates from above.
//
// The owner of a value or a directory decides its size, and a reader pays for it while it has read
// only a part. Root has no limit of its own, so hundreds of such reads by root can use up the
// memory of all users.
//
// The Go API of this package has no compatibility promise.
package memory

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/lockd/quota"
)

// ErrLimit refuses memory beyond the limit of a user or of the host.
var ErrLimit = errors.New("this user has reached the daemon's memory limit; close files, or raise --max-client-memory")

// Ledger counts the client memory of one host. Any goroutine may use it, also under a mutex.
type Ledger struct {
	limit       quota.Limit
	isRestoring atomic.Bool

	mu     sync.Mutex
	bytes  quota.Counter
	byKind [kindCount]quota.Counter // those of the bytes that are not Requested
	debts  quota.Counter            // see AddDebt; they are no part of the bytes
	shares map[Share]int            // the number of equal ones
}

// Credit is the debt from which on a request is refused.
type Credit int

const (
	DefaultCredit Credit = 1 << 20
	// MaxCredit is for a request whose failure the program cannot see as a plain error.
	MaxCredit Credit = 32 << 20
)

// Kind tells apart the things that other users can make a user pay for.
type Kind uint8

const (
	Requested     Kind = iota // by the user itself
	Notices                   // that are not read
	RemovedValues             // of files that are still open
	kindCount
)

// Charge is the memory of one thing whose size changes. The mutex of that thing guards it. The
// holder sets UID and Kind before the first use, and sets the charge to 0 when the thing ends.
type Charge struct {
	UID   uint32
	Kind  Kind
	bytes int
}

// NewLedger returns a ledger with a limit in bytes.
func NewLedger(limit quota.Limit) *Ledger { return &Ledger{limit: limit, shares: map[Share]int{}} }

// Limit returns the limit in bytes.
func (l *Ledger) Limit() quota.Limit { return l.limit }

// Check returns ErrLimit if a user gets no more bytes. It counts nothing.
func (l *Ledger) Check(uid uint32, bytes int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bytes.Check(l.limit, uid, bytes) != nil {
		return ErrLimit
	}
	return nil
}

// Take counts more bytes for a user, or returns ErrLimit and counts nothing. A negative number is
// never refused.
func (l *Ledger) Take(uid uint32, bytes int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bytes.Check(l.limit, uid, max(bytes, 0)) != nil {
		return ErrLimit
	}
	l.bytes.Add(uid, bytes)
	return nil
}

// Add counts bytes whatever the limit is: those that are kept already or, if negative, given back.
func (l *Ledger) Add(uid uint32, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bytes.Add(uid, bytes)
}

// AddDebt counts the bytes of a request that Take has refused, but that is under way and ends soon.
// They count against no limit, so other users lose nothing by them. A negative number ends a debt.
func (l *Ledger) AddDebt(uid uint32, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.debts.Add(uid, bytes)
}

// CheckCredit is Check for a request that is not begun yet, and whose bytes could become a debt. A
// user without memory can still make a few such requests at a time.
func (l *Ledger) CheckCredit(uid uint32, bytes int, c Credit) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.debts.Of(uid) >= int(c) && l.bytes.Check(l.limit, uid, bytes) != nil {
		return ErrLimit
	}
	return nil
}

// TrySet is Take for the new size of a charge.
func (l *Ledger) TrySet(c *Charge, bytes int) error {
	more := bytes - c.bytes
	if more == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if more > 0 && !l.isRestoring.Load() &&
		(l.bytes.Check(l.limit, c.UID, more) != nil || c.Kind != Requested && !l.hasCapacityForKind(c, more)) {
		return ErrLimit
	}
	l.setLocked(c, bytes)
	return nil
}

// Restore calls a function that charges for what the daemon before has kept. TrySet refuses nothing
// meanwhile: what fits in one order need not fit in another, because of root's reserve.
func (l *Ledger) Restore(charge func()) {
	l.isRestoring.Store(true)
	defer l.isRestoring.Store(false)
	charge()
}

// hasCapacityForKind limits each kind that others can cause to a quarter of what a user may have, and
// to a third of all memory. It gets nothing of root's reserve.
func (l *Ledger) hasCapacityForKind(c *Charge, more int) bool {
	used, perUser := &l.byKind[c.Kind], l.limit.Total
	if c.UID != quota.Root && l.limit.PerUser != 0 {
		perUser = min(perUser, l.limit.PerUser)
	}
	sparesReserve := uint64(l.bytes.Total()+more) <= l.limit.Total-l.limit.Reserve()
	return sparesReserve && uint64(used.Of(c.UID)+more) <= perUser/4 && uint64(used.Total()+more) <= l.limit.Total/3
}

// Set is Add for the new size of a charge.
func (l *Ledger) Set(c *Charge, bytes int) {
	if bytes != c.bytes {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.setLocked(c, bytes)
	}
}

func (l *Ledger) setLocked(c *Charge, bytes int) {
	l.bytes.Add(c.UID, bytes-c.bytes)
	if c.Kind != Requested {
		l.byKind[c.Kind].Add(c.UID, bytes-c.bytes)
	}
	c.bytes = bytes
}

// Total returns the bytes of all users.
func (l *Ledger) Total() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes.Total()
}

// ByUser returns the bytes of each user that has any.
func (l *Ledger) ByUser() map[uint32]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes.ByUser()
}

// KindByUser is ByUser for one kind other than Requested.
func (l *Ledger) KindByUser(k Kind) map[uint32]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byKind[k].ByUser()
}

// A Share is a user's part in a value that several of its open files keep. The user pays for the
// value once. The zero Share has no value.
type Share struct {
	uid   uint32
	first *byte // of the value, which identifies it
	bytes int
}

// Share makes s a share of a value, which must not change, in place of its earlier one. A nil value
// ends the share. After ErrLimit s has no value.
func (l *Ledger) Share(s *Share, uid uint32, value []byte) error {
	next := Share{}
	if len(value) > 0 {
		next = Share{uid, &value[0], len(value)}
	}
	if next == *s {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.first != nil {
		l.shares[*s]--
		if l.shares[*s] == 0 {
			delete(l.shares, *s)
			l.bytes.Add(s.uid, -s.bytes)
		}
	}
	*s = (Share{})
	if next.first == nil {
		return nil
	}
	if l.shares[next] == 0 {
		if !l.isRestoring.Load() && l.bytes.Check(l.limit, uid, next.bytes) != nil {
			return ErrLimit
		}
		l.bytes.Add(uid, next.bytes)
	}
	l.shares[next]++
	*s = next
	return nil
}
