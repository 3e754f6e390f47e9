// Package quota is the one rule by which users share a limit, whether of files, bytes, locks or
// memory:
//
//	0                                                 95%      Total
//	├── each other user: at most PerUser ──────────────┤ reserve │
//	├── root ────────────────────────────────────────────────────┤
//
// Several users can fill a limit together if the sum of their own limits is larger. Root's chown(2)
// may take a user past its limit.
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

// Root is the user that may use the reserve, and that has no limit of its own.
const Root uint32 = 0

// reserveDivisor makes the reserve 5% of a limit, as on ext4.
const reserveDivisor = 20

// The reasons for which a user gets no more.
var (
	ErrFull      = errors.New("all users together have reached the limit")
	ErrUserLimit = errors.New("the user has reached its own limit")
)

// Limit is how much of one thing the users may have.
type Limit struct {
	Total   uint64 // all users together
	PerUser uint64 // each user but root; 0: no limit of its own
}

// Use is how much of one thing is in use.
type Use struct {
	Total  uint64 // by all users
	ByUser uint64 // by the user that asks for more
}

// Check returns nil if a user may have more. A request for nothing is never refused, even if the
// limit was lowered below what is in use.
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

// Counter counts one thing by user. The zero value has counted nothing.
type Counter struct {
	total  int
	byUser map[uint32]int // without the users that have nothing
}

// Add adds to the count of a user. n is negative for what the user gives back.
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

// Total returns the sum over all users.
func (c *Counter) Total() int { return c.total }

// Of returns the count of one user.
func (c *Counter) Of(uid uint32) int { return c.byUser[uid] }

// Users returns the users whose count is not 0, in no order.
func (c *Counter) Users() iter.Seq[uint32] { return maps.Keys(c.byUser) }

// ByUser returns a copy of the counts that are not 0.
func (c *Counter) ByUser() map[uint32]int { return maps.Clone(c.byUser) }

// Check returns nil if a limit lets a user have more.
func (c *Counter) Check(l Limit, uid uint32, more int) error {
	return l.Check(uid, Use{Total: uint64(c.total), ByUser: uint64(c.byUser[uid])}, uint64(more))
}
