// Package quota implements the rule by which users share a limit, whether on files, bytes, locks or
// memory:
//
//	0                                                 95%      Total
//	├── each other user: at most PerUser ──────────────┤ reserve │
//	├── root ────────────────────────────────────────────────────┤
//
// For a host's limits, [Limit.LeavingRoom] also keeps the 5% before root's reserve from a user who
// has half of the total. So one user cannot shut out the others, and loses little when alone.
//
// Several users together can exhaust the total if their per-user limits add up to more. A chown(2)
// by root may push a user past their limit.
//
// The package has no clock, goroutine or I/O.
//
// The Go API of this package has no compatibility promise.
package quota

import (
	"errors"
	"iter"
	"maps"
)

// Root is the user ID that may use the reserve and has no per-user limit.
const Root uint32 = 0

// One twentieth (5%) of Limit.Total is reserved for root, as on ext4.
const reserveDivisor = 20

// Errors returned by Check.
var (
	ErrFull      = errors.New("all users together have reached the limit")
	ErrUserLimit = errors.New("the user has reached its own limit")
)

// Limit caps the use of one kind of resource, in total and per user.
type Limit struct {
	Total   uint64 // all users together
	PerUser uint64 // each user except root; 0: no per-user limit
}

// Use is how much of a Limit has been consumed, in total and by one user.
type Use struct {
	Total  uint64 // by all users
	ByUser uint64 // by the user that asks for more
}

// Check returns an error if the given number of additional units would put a user over the limit. A
// request for zero units always succeeds, even if usage already exceeds the limit.
func (l Limit) Check(uid uint32, used Use, more uint64) error {
	switch {
	case more == 0:
		return nil
	case uid != Root && l.PerUser != 0 && used.ByUser+more > l.PerUser:
		return ErrUserLimit
	case used.Total+more > l.Total, uid != Root && used.Total+more > l.Total-l.Reserve():
		return ErrFull
	}
	return nil
}

// Reserve returns the part of the total that only root may use.
func (l Limit) Reserve() uint64 { return l.Total / reserveDivisor }

// LeavingRoom returns the limit for a user's next request, with PerUser lowered so that other users
// keep some room. Once a user has half of the total, they get no more while 90% of it is in use.
//
// A fixed share would not do. A small one would hurt a machine with one busy user, and a large one
// would leave nothing if the others already use the rest.
//
// The replicated state must not call this, because hosts of different versions would disagree. A
// host puts the result into its command instead.
func (l Limit) LeavingRoom(used Use) Limit {
	crowdedAt := int64(l.Total - 2*l.Reserve())
	free := crowdedAt - int64(used.Total)
	share := uint64(max(int64(used.ByUser)+free, int64(l.Total+1)/2))
	if l.PerUser == 0 || share < l.PerUser {
		l.PerUser = share
	}
	return l
}

// Counter tracks the use of one kind of resource per user. The zero value is ready to use.
type Counter struct {
	total  int
	byUser map[uint32]int // omits users whose count is 0
}

// Add adds n, which may be negative, to uid's count.
func (c *Counter) Add(uid uint32, n int) {
	if c.byUser == nil {
		c.byUser = make(map[uint32]int)
	}
	c.total += n
	if sum := c.byUser[uid] + n; sum != 0 {
		c.byUser[uid] = sum
	} else {
		delete(c.byUser, uid)
	}
}

// Total returns the sum of all users' counts.
func (c *Counter) Total() int { return c.total }

func (c *Counter) Of(uid uint32) int { return c.byUser[uid] }

// Users yields the users with a nonzero count, in no particular order.
func (c *Counter) Users() iter.Seq[uint32] { return maps.Keys(c.byUser) }

// ByUser returns a copy of the per-user counts, omitting users whose count is 0.
func (c *Counter) ByUser() map[uint32]int { return maps.Clone(c.byUser) }

// Check returns nil if the limit allows a user to consume the given number of additional units, on
// top of the current counts.
func (c *Counter) Check(l Limit, uid uint32, more int) error {
	return l.Check(uid, c.useOf(uid), uint64(more))
}

// CheckLeavingRoom is like Check, but also applies [Limit.LeavingRoom].
func (c *Counter) CheckLeavingRoom(l Limit, uid uint32, more int) error {
	used := c.useOf(uid)
	return l.LeavingRoom(used).Check(uid, used, uint64(more))
}

func (c *Counter) useOf(uid uint32) Use {
	return Use{Total: uint64(c.total), ByUser: uint64(c.byUser[uid])}
}
