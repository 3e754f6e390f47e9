// Package memory does per-user accounting of the memory that a daemon uses on behalf of local
// programs: open files, uncommitted values, unread notices, listings and waiting requests. Locks
// and the tree have their own limits.
//
// Code that needs more memory for a program first asks the [Ledger]. If the ledger refuses, the
// program gets ENOMEM or loses its oldest notices. Sizes are conservative estimates.
//
// The owner of a value or directory decides its size, but its memory is charged to any user who has
// started reading it and not finished. Root has no per-user limit, so hundreds of such partial
// reads by root can exhaust the memory of all users.
//
// The Go API of this package has no compatibility promise.
package memory

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/lockd/quota"
)

// ErrLimit is returned when a charge would exceed the user's or the host's memory limit.
var ErrLimit = errors.New("this user has reached the daemon's memory limit; close files, or raise --max-client-memory")

// Ledger tracks the client memory of one host. It is safe for concurrent use, and may be called
// while other mutexes are held.
type Ledger struct {
	limit       quota.Limit
	isRestoring atomic.Bool

	mu     sync.Mutex
	bytes  quota.Counter
	byKind [kindCount]quota.Counter // the part of bytes for each kind except Requested
	debts  quota.Counter            // see AddDebt; not included in bytes
	shares map[Share]int            // reference count of each shared value
}

// Credit is how many bytes a user who has reached the memory limit may still use for requests in
// progress. [Ledger.AddDebt] records these bytes, and [Ledger.CheckCredit] refuses further requests
// once the credit is used up.
type Credit int

const (
	DefaultCredit Credit = 1 << 20
	// MaxCredit is the largest allowance beyond a user's memory limit. It applies to requests whose
	// failure cannot be reported to the program as an ordinary error.
	MaxCredit Credit = 32 << 20
)

// Kind classifies memory charges by their cause. Tighter limits apply to the kinds that one user
// can inflict on another, such as unread notices.
type Kind uint8

const (
	Requested     Kind = iota // caused by the user's own requests
	Notices                   // unread notices
	RemovedValues             // values of deleted files that are still open
	kindCount
)

// Charge tracks the memory of one object whose size changes. The object's mutex guards it. Set UID
// and Kind before first use, and resize the charge to 0 before discarding the object.
type Charge struct {
	UID   uint32
	Kind  Kind
	bytes int
}

// NewLedger returns an empty ledger. limit is in bytes.
func NewLedger(limit quota.Limit) *Ledger { return &Ledger{limit: limit, shares: map[Share]int{}} }

func (l *Ledger) Limit() quota.Limit { return l.limit }

// Check returns ErrLimit if charging the given number of bytes to the user would exceed a limit. It
// charges nothing.
func (l *Ledger) Check(uid uint32, bytes int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bytes.Check(l.limit, uid, bytes) != nil {
		return ErrLimit
	}
	return nil
}

// Take charges the given number of bytes to a user. If that would exceed a limit, it charges
// nothing and returns ErrLimit. A negative number releases memory, and always succeeds.
func (l *Ledger) Take(uid uint32, bytes int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bytes.Check(l.limit, uid, max(bytes, 0)) != nil {
		return ErrLimit
	}
	l.bytes.Add(uid, bytes)
	return nil
}

// Add charges bytes to a user regardless of the limits, for memory that is already in use. A
// negative amount releases memory.
func (l *Ledger) Add(uid uint32, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bytes.Add(uid, bytes)
}

// AddDebt records, as debt, the memory of a request that Take has refused but that is already in
// progress and will finish soon. Debt does not count toward the limits, so it takes nothing from
// other users. A negative amount repays it.
func (l *Ledger) AddDebt(uid uint32, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.debts.Add(uid, bytes)
}

// CheckCredit is like Check, but lets a user who has reached the limit still make a few requests at
// a time. Call it before starting a request. If such a request does not fit, its memory is later
// recorded as debt (see [Ledger.AddDebt]). CheckCredit returns ErrLimit only if the request does
// not fit and the user's debt has reached c bytes.
func (l *Ledger) CheckCredit(uid uint32, bytes int, c Credit) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.debts.Of(uid) >= int(c) && l.bytes.Check(l.limit, uid, bytes) != nil {
		return ErrLimit
	}
	return nil
}

// TrySet changes the amount of memory charged for c to the given number of bytes. If that would
// exceed a limit, it leaves c unchanged and returns ErrLimit. Shrinking always succeeds.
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

// Restore runs a callback that charges users again for the memory that they were using before a
// reload. While it runs, TrySet and Share do not enforce the limits, because the charges may be
// repeated in a different order. Only root may use the last part of the memory, so another user's
// charge could fail if root's came first.
func (l *Ledger) Restore(charge func()) {
	l.isRestoring.Store(true)
	defer l.isRestoring.Store(false)
	charge()
}

// hasCapacityForKind reports whether the memory charged for c may grow by the given number of
// bytes. It applies to memory that is charged to one user because of what others do, such as unread
// notices. Each such kind is limited to a quarter of the user's limit and a third of the host's
// limit. It may not use the memory that is reserved for root.
func (l *Ledger) hasCapacityForKind(c *Charge, more int) bool {
	used, perUser := &l.byKind[c.Kind], l.limit.Total
	if c.UID != quota.Root && l.limit.PerUser != 0 {
		perUser = min(perUser, l.limit.PerUser)
	}
	sparesReserve := uint64(l.bytes.Total()+more) <= l.limit.Total-l.limit.Reserve()
	return sparesReserve && uint64(used.Of(c.UID)+more) <= perUser/4 && uint64(used.Total()+more) <= l.limit.Total/3
}

// Set changes the amount of memory charged for c to the given number of bytes, regardless of the
// limits.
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

// Total returns the bytes charged to all users.
func (l *Ledger) Total() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes.Total()
}

// ByUser returns the bytes charged to each user, omitting users with none.
func (l *Ledger) ByUser() map[uint32]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes.ByUser()
}

// KindByUser returns the bytes of kind k that are charged to each user. k must not be Requested.
func (l *Ledger) KindByUser(k Kind) map[uint32]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byKind[k].ByUser()
}

// A Share is one open file's reference to a value. A user is charged for the value only once,
// however many of their open files refer to it. The zero Share refers to nothing.
type Share struct {
	uid   uint32
	first *byte // address of the value's first byte, which identifies it
	bytes int
}

// Share makes s refer to the given value, and releases whatever s referred to before. The value
// must not be modified afterward. Pass a nil value to just release s. If Share returns ErrLimit, s
// refers to nothing.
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
