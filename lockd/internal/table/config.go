package table

import (
	"cmp"
	"math"
	"time"

	"github.com/lockfs/lockfs/lockd/quota"
)

// Tree answers questions about the tree as of the last change applied. The caller answers them from
// the state's view.
type Tree interface {
	// Parent returns the directory of a node: 0 for the root and for an unlinked file. ok is false
	// if there is no such node.
	Parent(ino uint64) (parent uint64, ok bool)
	// Ephemeral reports whether the files in a directory are removed with their last lock. It is
	// false for a file.
	Ephemeral(ino uint64) bool
	// HasAskInUse reports whether the format level of the state has the command AskInUse.
	HasAskInUse() bool
}

// Config holds the limits of a table. The zero value of each field but Tree means its default.
type Config struct {
	Tree           Tree
	WriteCounts    *WriteCounts // kept up to date by the table; nil: not kept
	MaxLocks       int          // locks held and waiting; default 1<<20
	MaxWaiters     int          // locks waiting; default 1<<16
	MaxUserLocks   int          // MaxLocks for each user but root; default none
	MaxUserWaiters int          // MaxWaiters for each user but root; default none
	// waiting requests that pass in one part, see deferred_grants.go; default 255
	MaxGrants  uint8
	CohortSize int           // local grants after a recall; default 4, negative: none
	CohortTime time.Duration // time for these grants; default 50 ms
	MaxIdle    int           // cached locks; default 10,000
	// time for which an unused mode stays cached, see unused_modes.go; default 10 s
	IdleTimeout time.Duration
	// the same for one that was rarely used; default 1 s
	ShortIdleTimeout time.Duration
	// the longest such time for PW and EX; default 3 s
	UnusedWriteTimeout time.Duration
	// time for which a try waits for the answer to a recall; default 1 s
	TryLockTimeout time.Duration
}

// LockLimit returns the limit of locks, held and waiting.
func (c *Config) LockLimit() quota.Limit {
	return quota.Limit{Total: uint64(c.MaxLocks), PerUser: uint64(c.MaxUserLocks)}
}

// WaitLimit returns the limit of waiting locks.
func (c *Config) WaitLimit() quota.Limit {
	return quota.Limit{Total: uint64(c.MaxWaiters), PerUser: uint64(c.MaxUserWaiters)}
}

// withDefaults replaces each zero value by its default.
func (c Config) withDefaults() Config {
	orInt := func(p *int, def int) {
		if *p == 0 {
			*p = def
		}
	}
	orTime := func(p *time.Duration, def time.Duration) {
		if *p == 0 {
			*p = def
		}
	}
	orInt(&c.MaxLocks, 1<<20)
	orInt(&c.MaxWaiters, 1<<16)
	c.MaxGrants = cmp.Or(c.MaxGrants, math.MaxUint8)
	// with 16, busy hosts would pass the lock on more often, but the longest wait would be 7 fair
	// turns and not 5
	orInt(&c.CohortSize, 4)
	c.CohortSize = max(c.CohortSize, 0)
	orTime(&c.CohortTime, 50*time.Millisecond)
	orInt(&c.MaxIdle, 10_000)
	orTime(&c.IdleTimeout, 10*time.Second)
	orTime(&c.ShortIdleTimeout, time.Second)
	orTime(&c.UnusedWriteTimeout, 3*time.Second)
	orTime(&c.TryLockTimeout, time.Second)
	return c
}
