// What a host needs of the guard, which ends the holders of fenced locks. fence.go has the callers.

package lockd

import (
	"errors"
	"time"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Guard ends the holders of fenced locks, also while the daemon is stopped or dead. All times are
// those of Host.Now. No take-over happens while the host waits for the result of Release or Kill.
//
//	Check ──► the request waits ──► Hold ──► the grant returns ──┬─ Release ──► the lock is free
//	                                                             └─ Kill ─────► the lock is free
type Guard interface {
	// Check returns the reason if this host cannot fence a holder, so that its request is refused
	// before it waits. The holder has no ID yet. Check is called under a mutex and must not block.
	Check(FencedHolder) error

	// Hold returns nil once the holder is sure to be dead at the end of the lease. The grant waits
	// for that, so Hold needs a time limit. After an error the lock is refused and the ID is
	// unused.
	Register(FencedHolder) error

	// Continue names a holder that the run before has passed to Hold, during a take-over. That may
	// still fail. Continue is called under a mutex and must not block.
	ImportHolder(FencedHolder)

	// SetLeaseEnd gives each new end of the lease, also while there is no holder. It is called
	// under a mutex and must not block. At the loss of the session Kill follows for each holder.
	SetLeaseEnd(session uint64, end time.Duration)

	// NoteClose says that a thread closes a descriptor of a holder's lock, which need not be the
	// last one. The close waits for the call, so a process that exits still has its children.
	NoteClose(id uint64, thread uint32)

	// NoteMissedClose says that a process may have closed a descriptor of a holder's lock during
	// Hold.
	NoteMissedClose(id uint64)

	// Release says that a lock was unlocked or closed. If the holder lives, Release forgets it and
	// returns nil. If the holder has died, Release ends its writers and returns a channel that is
	// closed when they are dead; the lock stays until then. Release runs in the handler of a close,
	// so it may look at /proc but must not wait. A request that follows a close finds the lock busy
	// unless the result is nil.
	Release(id uint64) (dead <-chan struct{})

	// Kill ends a holder that has lost its lock, and its writers. It returns a channel that is
	// closed when they are dead. At the deadline the lock passes on in any case. Kill may follow a
	// Release whose channel is still open. It must not wait.
	Kill(id uint64, reason string, deadline time.Duration) (dead <-chan struct{})
}

// FencedHolder is the holder of a fenced lock, or the owner of fenced byte ranges of one file.
type FencedHolder struct {
	ID      uint64 // not used again before the machine boots, by any run of the daemon
	Session uint64
	Fence   state.Fence

	Ino    uint64
	Parent uint64
	Path   string       // from the root of the tree, as "/vms/a"; empty for a removed file
	File   process.File // of the descriptor
	Mode   queue.Mode   // of the first grant that was fenced; for byte ranges PR or EX
	Token  uint64       // likewise; 0 for byte ranges

	PID       uint32        // the process that requested the lock; never 0, but it may have ended
	UID       uint32        // its user
	Requested time.Duration // when it did: a younger process with this PID is another one

	// Opener is the thread that opened the descriptor, and Opened the time of that; 0: not known.
	// If the requester ends, the opener's process is the holder, as flock(1) does after `exec
	// 9>file; flock 9`.
	Opener uint32
	Opened time.Duration

	// IsOfProcess says that the lock belongs to the requester, as with F_SETLK, and not to the
	// descriptor. Of the other processes with that descriptor, only its descendants are the holder.
	IsOfProcess bool

	// MayBeDetached says that a process other than the opener may have closed the descriptor before
	// the grant. The children of that process may still have the descriptor, although they descend
	// from no process that the guard knows.
	MayBeDetached bool
}

// noGuard is the Guard of a host without Config.Guard. It knows holders only from a take-over, and
// cannot tell when these are dead.
type noGuard struct{}

var errNoGuard = errors.New("its daemon has no guard")

func (noGuard) Check(FencedHolder) error          { return errNoGuard }
func (noGuard) Register(FencedHolder) error       { return errNoGuard }
func (noGuard) ImportHolder(FencedHolder)         {}
func (noGuard) SetLeaseEnd(uint64, time.Duration) {}
func (noGuard) NoteClose(uint64, uint32)          {}
func (noGuard) NoteMissedClose(uint64)            {}
func (noGuard) Release(uint64) <-chan struct{}    { return nil }

func (noGuard) Kill(uint64, string, time.Duration) <-chan struct{} { return make(chan struct{}) }
