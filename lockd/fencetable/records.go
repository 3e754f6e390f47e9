package fencetable

import (
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
)

// Flags are the state of a record. They are handed over in a reload, so only append to them.
type Flags uint32

const (
	isFile Flags = 1 << iota
	isGrant

	// The flags of a File:

	Readable     // opened for reading; with neither this nor Writable, the access mode is unknown
	Writable     // opened for writing
	Alias        // opened through a name with a suffix
	GuardsValue  // locked only by a plain write-only open
	Written      // a program has written through it
	OpenerClosed // its opener has closed a descriptor of it, and may have none left
	Waiting      // a thread is waiting for a lock through it
	Promised     // its listener has promised to stop within a grace period
	IgnoresLoss  // its holders are never terminated
	Disconnected // its mount has ended

	// The flags of a Grant:

	Held        // the holder has not released it, although it may be Lost
	Ranges      // it stands for byte ranges
	OfProcess   // it belongs to one process, and not to all that share the File
	Lost        // the daemon has taken it away, or has exited
	Due         // the daemon is waiting for the guard to terminate the holder
	Urgent      // there is no time for a grace period
	Supervised  // its holder gets its grace period before the record becomes Due
	Terminating // the guard is terminating the holder

	// More flags of a File:

	Plain   // locked by a plain open, and not since by flock(2) or an ioctl
	Unasked // the lock of that open is no request, although byte ranges are

	isVictim
)

// ImplicitUses are the flags that a File loses when a program explicitly asks for its lock.
const ImplicitUses = GuardsValue | Plain | Unasked

// Has reports whether any of the given flags is set.
func (f Flags) Has(flags Flags) bool { return f&flags != 0 }

// A FileID identifies an open file description.
type FileID struct {
	Node   uint64        // the inode number that the kernel reports
	Opened time.Duration // on the boottime clock, like all times here
	Dev    uint64
}

// A File describes an open file description.
type File struct {
	ID        FileID
	UID       uint32
	Opener    uint32 // a process, or 0 if the daemon cannot see it
	Requester uint32 // the thread that last called flock(2), or 0
	Group     uint32 // the opener's process group, or 0

	Listeners Listeners

	ResumedAt time.Duration // when the opener's open or flock(2) last returned

	// ClosedAt is when a descriptor of the file was last closed, or 0. Heirs are the children that
	// the closing processes have left, newest first. The file lives on in them, if they inherited it.
	ClosedAt time.Duration
	Heirs    [4]uint32
}

// A Grant describes a lock that is held through a File.
type Grant struct {
	File   FileID
	Ino    uint64 // identifies the resource after a rename; 0 if it is unknown
	Name   uint64 // identifies the resource's name, because an ephemeral file changes its inode
	Parent uint64 // the resource's directory
	Token  uint64
	Since  time.Duration
	LostAt time.Duration
	PID    uint32 // the process that requested it
	Mode   queue.Mode
	Cause  Cause

	// The processes on this host that revoked the lock and that get it next are spared. Each may be 0.
	Revoker, Successor uint32

	Span Span // of the exclusive byte ranges, if it stands for those
}

// A Victim is a process that the guard has begun to terminate. It may have no descriptor, and soon no
// parent, so a guard that replaces this one could not find it again.
type Victim struct {
	File FileID // of the Grant that it is terminated for
	Process
}

// A Process identifies a process, even if its PID is reused.
type Process struct {
	PID    uint32
	SeenAt time.Duration // a process that started later has only reused the PID
}

// Data is what a record can describe.
type Data interface{ File | Grant | Victim }

// A Span is the bytes from Start to End, inclusive.
type Span struct{ Start, End uint64 }

// Overlaps reports whether two spans have a byte in common.
func (s Span) Overlaps(other Span) bool { return s.Start <= other.End && other.Start <= s.End }

// Join returns the smallest span that contains both.
func (s Span) Join(other Span) Span {
	return Span{Start: min(s.Start, other.Start), End: max(s.End, other.End)}
}

// A Cause says why a holder is terminated.
type Cause uint8

const (
	SessionLost Cause = iota
	Revoked
	Expired
	DaemonStopped
	DaemonDied
	MountEnded
)

var causeTexts = [...]string{
	SessionLost:   "the session was not renewed in time",
	Revoked:       "its lock was revoked",
	Expired:       "its TTL expired",
	DaemonStopped: "the host shuts down",
	DaemonDied:    "the daemon has died",
	MountEnded:    "its mount has ended",
}

func (c Cause) String() string { return causeTexts[c] }

// A Record is a File, a Grant or a Victim in shared memory. The daemon may change Data under its
// mutex.
type Record[T Data] struct {
	// state has the flags in its low half. The high half counts the uses of the slot, so that the
	// guard never mistakes a later record for the one that it has read.
	state atomic.Uint64
	Data  T
}

func (r *Record[T]) Flags() Flags { return Flags(r.state.Load()) }

// Set sets flags.
func (r *Record[T]) Set(flags Flags) { r.state.Or(uint64(flags)) }

// Clear clears flags, and returns all flags as they were before.
func (r *Record[T]) Clear(flags Flags) Flags { return Flags(r.state.And(^uint64(flags))) }

// IsBusy reports whether the guard has yet to finish with a holder.
func (r *Record[T]) IsBusy() bool { return r.Flags().Has(Due | Terminating) }

// Copy returns the record's current contents. Only the daemon may call it.
func (r *Record[T]) Copy() Copy[T] { return Copy[T]{Flags: r.Flags(), Data: r.Data} }

// A Copy is the contents of a record at one time.
type Copy[T Data] struct {
	Flags Flags
	Data  T
}

// A Seen is a copy of a record that also refers back to it.
type Seen[T Data] struct {
	Copy[T]
	record *Record[T]
	use    uint32
}

// Change sets and clears flags of the record, provided that it still exists and has all the required
// flags. It reports whether it did.
func (s Seen[T]) Change(required, set, cleared Flags) bool {
	for {
		old := s.record.state.Load()
		if uint32(old>>32) != s.use || Flags(old)&required != required {
			return false
		}
		if s.record.state.CompareAndSwap(old, (old|uint64(set))&^uint64(cleared)) {
			return true
		}
	}
}

// Record returns the record itself. It may have been reused, unless its daemon has exited.
func (s Seen[T]) Record() *Record[T] { return s.record }

// Spares reports whether a File's flags alone exempt the holders of a Grant with the given flags.
//
// A write-only open that has been written to is output. But if its opener has closed a descriptor, it
// may have kept a copy as a lock, which only a search can tell.
func (f Flags) Spares(grant Flags) bool {
	isOutput := f.Has(GuardsValue) && f.Has(Written) && !f.Has(OpenerClosed)
	isRequest := grant.Has(Ranges) || (!isOutput && !f.Has(Unasked))
	return f.Has(IgnoresLoss) || !isRequest
}
