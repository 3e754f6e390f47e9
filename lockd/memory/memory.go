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

// Credit is how far, in bytes, a user's requests in progress may exceed the memory limit. The
// excess is called debt (see [Ledger.AddDebt]). Once the debt reaches the credit,
// [Ledger.CheckCredit] refuses further requests.
type Credit int

const (
	DefaultCredit Credit = 1 << 20
	// MaxCredit is for requests that should be refused only as a last resort. For example, refusing
	// a read that serves a page fault sends SIGBUS to the program instead of returning an error.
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

// AddDebt records memory that a user is briefly using beyond the limit. A negative amount repays
// the debt. Call it when Take fails for a request that is already in progress.
//
// Only [Ledger.CheckCredit] considers debt, so one user's debt takes no memory from other users.
func (l *Ledger) AddDebt(uid uint32, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.debts.Add(uid, bytes)
}

// CheckCredit is like Check, but lets a user exceed the memory limit by about c bytes, enough for a
// few requests at a time. It returns ErrLimit only if Check would, and the user's debt has already
// reached c. Call it before starting a request, and record any excess with [Ledger.AddDebt].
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
	if more > 0 && !l.isRestoring.Load() && !l.hasCapacity(c, more) {
		return ErrLimit
	}
	l.setLocked(c, bytes)
	return nil
}

// Restore runs a callback that re-creates the charges from before a reload. While it runs, TrySet
// and Share do not enforce the limits.
//
// Enforcing them would make the order of the charges matter, because some memory is reserved for
// root. If root were charged first, another user's charge could fail even though it succeeded
// before the reload.
func (l *Ledger) Restore(charge func()) {
	l.isRestoring.Store(true)
	defer l.isRestoring.Store(false)
	charge()
}

// hasCapacity reports whether all limits allow the charge c to grow by the given number of bytes.
// The caller must hold mu.
func (l *Ledger) hasCapacity(c *Charge, more int) bool {
	if l.bytes.Check(l.limit, c.UID, more) != nil {
		return false
	}
	return c.Kind == Requested || l.hasCapacityForKind(c, more)
}

// hasCapacityForKind reports whether the charge c may grow by the given number of bytes. It
// enforces the tighter limits on memory that other users can cause to grow, such as unread notices.
//
// Each [Kind] of such memory is limited to a quarter of the user's limit and a third of the host's.
// None of it may come from root's reserve.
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

// Share charges a user for a value that an open file refers to. The user pays only once, however
// many of their files share the value. The value must not be modified afterward.
//
// The reference is stored in s, and any previous reference in s is released. Pass a nil value to
// release s without replacing it. If Share returns ErrLimit, s refers to nothing.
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
