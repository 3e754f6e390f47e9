package table

import (
	"cmp"
	"math"
	"time"

	"github.com/lockfs/lockfs/lockd/quota"
)

// Tree gives the table access to the file tree as of the last applied change. The caller implements
// it on top of the state's view.
type Tree interface {
	// Parent returns the directory of a node: 0 for the root and for an unlinked file. ok is false
	// if there is no such node.
	Parent(ino uint64) (parent uint64, ok bool)
	// Ephemeral reports whether ino is a directory whose files are deleted when their last lock is
	// released, or a key file, which is deleted then unless it has a value.
	Ephemeral(ino uint64) bool
	// IsEphemeralFile reports whether the release of its last lock would delete the file ino.
	IsEphemeralFile(ino uint64) bool
}

// Config holds a table's limits and timeouts. Tree is required; for every other field, zero selects
// the default.
type Config struct {
	Tree           Tree
	Reports        Reports      // if nil, requests are not ordered across hosts
	WriteCounts    *WriteCounts // updated by the table; may be nil
	MaxLocks       int          // locks held and waiting; default 1<<20
	MaxWaiters     int          // locks waiting; default 1<<16
	MaxUserLocks   int          // MaxLocks per user, except root; default unlimited
	MaxUserWaiters int          // MaxWaiters per user, except root; default unlimited
	// MaxGrants limits how many waiting requests are granted in one batch (see deferred_grants.go).
	// The default is 255.
	MaxGrants  uint8
	CohortSize int           // local grants allowed after a recall; default 4, negative for none
	CohortTime time.Duration // time limit for those grants; default 50 ms
	MaxIdle    int           // cached locks; default 10,000
	// IdleTimeout is how long a frequently used lock stays cached after its last use. Each mode is
	// timed separately (see unused_modes.go). The default is 10 s.
	IdleTimeout time.Duration
	// ShortIdleTimeout is how long a rarely used lock stays cached after its last use. The default
	// is 1 s.
	ShortIdleTimeout time.Duration
	// UnusedWriteTimeout is the longest that an unused PW or EX lock stays cached. The default is 3
	// s.
	UnusedWriteTimeout time.Duration
	// TryLockTimeout is how long a try-lock waits for other hosts to respond to its recall. The
	// default is 1 s.
	TryLockTimeout time.Duration
	// IsReserved reports whether another host is about to request an ephemeral file. Its host lock
	// is then cached for ShortIdleTimeout, so that the file still exists when the request arrives.
	IsReserved func(ino uint64) bool
	// ProcessOf returns the process to which a lock's Task belongs. The default is Lock.PID.
	ProcessOf func(*Lock) uint32
}

// LockLimit returns the limit on held and waiting locks combined.
func (c *Config) LockLimit() quota.Limit {
	return quota.Limit{Total: uint64(c.MaxLocks), PerUser: uint64(c.MaxUserLocks)}
}

// WaitLimit returns the limit on waiting requests.
func (c *Config) WaitLimit() quota.Limit {
	return quota.Limit{Total: uint64(c.MaxWaiters), PerUser: uint64(c.MaxUserWaiters)}
}

// withDefaults returns c with each zero field set to its default.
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
	// A cohort size of 16 would let busy hosts complete more grants per second, but the longest
	// wait would grow from 5 to 7 times that of a perfectly fair queue.
	orInt(&c.CohortSize, 4)
	c.CohortSize = max(c.CohortSize, 0)
	orTime(&c.CohortTime, 50*time.Millisecond)
	orInt(&c.MaxIdle, 10_000)
	orTime(&c.IdleTimeout, 10*time.Second)
	orTime(&c.ShortIdleTimeout, time.Second)
	orTime(&c.UnusedWriteTimeout, 3*time.Second)
	orTime(&c.TryLockTimeout, time.Second)
	if c.IsReserved == nil {
		c.IsReserved = func(uint64) bool { return false }
	}
	if c.ProcessOf == nil {
		c.ProcessOf = func(l *Lock) uint32 { return l.PID }
	}
	return c
}
