// The configuration of a Host, and the log that it needs.

package lockd

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/lockfs/lockfs/lockd/history"
	"github.com/lockfs/lockfs/lockd/state"
)

// Log is the replicated log as a host uses it. Package cluster implements it, and lockdtest has one
// in memory.
type Log interface {
	// Propose proposes one entry and returns at once. One goroutine calls it, and the entries stay
	// in that order. done is called once, from any goroutine and not from within Propose: with nil
	// when a majority has stored the entry, else with an error. After an error the entry may still
	// enter the log. The entry must not be changed after the call.
	Propose(entry []byte, done func(error))
	// Renew asks the leader to renew the session, and returns at once. stamp is the present time of
	// Config.Now.
	Renew(session uint64, stamp int64)
	// ReadIndex calls done once, perhaps at once, and writes nothing. No host had applied a later
	// entry than index when ReadIndex was called. After an error a read must propose an entry.
	ReadIndex(done func(index uint64, err error))
	// Room returns an error if the log and state cannot grow now, for instance because a disk is
	// full. It returns at once.
	CheckSpace() error
	// ConfirmLock asks another host for the result of its [Host.HoldsLock]. It returns an error if
	// there is no answer.
	ConfirmLock(ctx context.Context, host string, l LockRef) (held bool, err error)
	// RevokeLock asks another host for its [Host.RevokeHere]. It returns ErrOlderVersion if that
	// does not know the request, and another error if there is no answer.
	RevokeLock(ctx context.Context, host string, r Revocation) (held bool, err error)
	// History asks another host for its [Host.ReadHistory]. Its errors are those of RevokeLock.
	History(ctx context.Context, host string, q history.Query) (history.Result, error)
}

// Config is the configuration of a Host. Name and Log must be set; the zero value of every other
// field means its default.
type Config struct {
	Name    string // of the host in the cluster
	Log     Log
	Version string // of the program, for listings
	BootID  string // of the machine; default: /proc/sys/kernel/random/boot_id

	// of the mounter: the owner of the root directory if this is the first session ever
	UID, GID uint32

	// UnusedRuns lists earlier runs of the daemon, by Host.RunNumber, under whose sessions no process
	// can still work, because none uses their mounts. Start ends these sessions immediately, unless
	// they have fenced locks. It ends the sessions of another boot only if the cluster has no other
	// host.
	UnusedInstances []uint32

	// Run names this daemon among those of the machine. It is the same in each run, and two daemons
	// with one name never run at once. The host notes its locks for writing in a file of this name,
	// which the next run reads after a crash. Empty: the host notes nothing.
	DaemonName string

	// TakesOver says that this run continues the session of a run that has not ended yet: see
	// Host.TakeOver.
	IsReload bool

	// Guard ends the holders of fenced locks. nil: the host refuses these locks.
	Guard Guard

	// History gets what happens to the locks of this host. nil: no history is kept.
	History *history.Log

	// how long the cluster keeps the session of a silent host; default 10 s, at most an hour
	SessionTTL time.Duration
	OpTimeout  time.Duration // for namespace operations and commits; default 5 s
	// how long a cycle that a process might still break must last; default 10 s; negative: without
	// end
	DeadlockWait time.Duration
	// how long an unseen process waits for an unseen process (unseen_processes.go); 0: without end
	OtherNamespaceWait time.Duration
	TryLockTimeout     time.Duration // how long a try waits for the recall of cached locks; default 1 s

	Limits Limits

	Logger    *slog.Logger // default: slog.Default()
	Processes Processes    // default: those of this machine
	Now       func() int64 // CLOCK_BOOTTIME in ns; default: that clock
}

// Limits are the limits of one host. Zero means the default.
type Limits struct {
	Locks       int // held and waiting; default 1<<20
	Waiters     int // the waiting ones of these; default 1<<16
	UserLocks   int // Locks for each user but root; default none
	UserWaiters int // Waiters for each user but root; default none
	// bytes of client memory; default 1 KiB for each of Locks, at least 4 GiB
	Memory     int
	UserMemory int           // Memory for each user but root; default half of it
	CohortSize int           // local grants after a recall; default 4, negative: none
	CohortTime time.Duration // time for these; default 50 ms
	MaxIdle    int           // cached locks; default 10,000
	Pending    int           // bytes of commands that are not answered yet; default 128 MiB
	Notices    int           // notices kept for one slow subscriber; default 1024
}

// ClientMemory returns Memory, or its default.
func (l Limits) ClientMemory() int { return cmp.Or(l.Memory, max(l.Locks, 4<<20)<<10) }

func (c Config) withDefaults() Config {
	setDefault := func(p *time.Duration, def time.Duration) {
		if *p == 0 {
			*p = def
		}
	}
	setDefault(&c.SessionTTL, state.DefaultTTL)
	// the lease must not last longer than the session
	c.SessionTTL = min(c.SessionTTL, state.MaxTTL)
	setDefault(&c.OpTimeout, 5*time.Second)
	setDefault(&c.DeadlockWait, 10*time.Second)
	setDefault(&c.TryLockTimeout, time.Second)
	if c.Limits.Notices <= 0 {
		c.Limits.Notices = 1024
	}
	c.Limits.Memory = c.Limits.ClientMemory()
	c.Limits.UserMemory = cmp.Or(c.Limits.UserMemory, c.Limits.Memory/2)
	if c.Limits.Pending <= 0 {
		c.Limits.Pending = 128 << 20
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Guard == nil {
		c.Guard = noGuard{}
	}
	if c.Now == nil {
		c.Now = bootTime
	}
	if c.BootID == "" {
		id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it the boot is unknown
		c.BootID = strings.TrimSpace(string(id))
	}
	return c
}
