package supervise

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// A Job is a command to run under a held lock.
type Job struct {
	Binary    string
	Argv, Env []string

	Path               string        // of the lock, for messages
	FD                 int           // of the lock
	ClosesFD           bool          // the command does not inherit FD
	IsJoined           bool          // another process took the lock
	TerminatesChildren bool          // also if the command exits by itself
	OnLoss             unix.Signal   // 0: a loss is ignored
	OnBlocking         unix.Signal   // 0: none
	Grace              time.Duration // DefaultGrace, or the time between OnLoss and SIGKILL

	TerminatesChildrenOnFailure bool // EndsChildren, but only if the exit code is not 0

	// Keeper is set if the command survives an outage. It implies ClosesFD and EndsChildren. The
	// reaper does not inherit FD then, and gets a keeper of its own.
	Reclaimer    *Reclaimer
	maxOutage    time.Duration // of the keeper, for the reaper
	reclaimFlags ioc.Flags
	reclaimInode uint64

	Capture        *Capture // nil: the command inherits standard output and standard error
	stdout, stderr int      // of the command, as descriptors of the reaper

	// Run sets this if descendants that may have inherited FD outlive the command.
	LeavesHeirs bool

	lease       lease.Reading // before the start
	sharesGroup bool          // the command stays in the process group of the caller
}

// DefaultGrace is the Grace that depends on the session.
const DefaultGrace time.Duration = -1

// grace returns the time between the two signals.
func (j *Job) grace(r lease.Reading) time.Duration {
	if j.Grace == DefaultGrace {
		return r.DefaultGrace()
	}
	return j.Grace
}

// isGraceInTime reports whether the grace can be over by the deadline. With a keeper, the grace is
// taken from the outage.
func (j *Job) isGraceInTime(r lease.Reading) bool {
	return j.Reclaimer != nil || r.AllowsGrace(j.grace(r))
}

// readLease returns the deadline of the command.
func (j *Job) readLease() (lease.Reading, error) {
	if j.Reclaimer != nil {
		return j.Reclaimer.read()
	}
	return lease.Read(j.FD, 0)
}

// leadTime returns how long before the deadline the first signal is due. If the grace is too long to
// end before the deadline, it begins at the deadline.
func (j *Job) leadTime(r lease.Reading) time.Duration {
	if j.isGraceInTime(r) {
		return j.grace(r)
	}
	return 0
}

// terminatesChildrenAfter reports whether the descendants must be ended after the command has ended with
// this status. A command that dies of a signal has not chosen to leave them behind, and they may
// not have the lock open. SIGPIPE does not count, because it is the ordinary end of a command in a
// pipeline.
func (j *Job) terminatesChildrenAfter(status syscall.WaitStatus) bool {
	if j.TerminatesChildrenOnFailure && exitCode(status) != 0 {
		return true
	}
	return j.TerminatesChildren || status.Signaled() && status.Signal() != unix.SIGPIPE && j.OnLoss != 0 && !j.IsJoined
}

// errLostBeforeStart says that a command is not started, since its lock is lost.
const errLostBeforeStart = unix.ENOLCK

// renewalPause is the time between two readings of a lease that is about to end.
const renewalPause = 20 * time.Millisecond

// awaitLease returns when the command can start without being ended at once. If the lease is about
// to end, it waits for its renewal or its loss.
func (j *Job) awaitLease() (err error) {
	for isFirst := true; j.OnLoss != 0; isFirst = false {
		switch {
		case err != nil || j.lease.State == ioc.LostLock:
			return errLostBeforeStart
		case boottime.Now() < j.lease.Deadline-j.leadTime(j.lease) || !isFirst && j.lease.State == ioc.Unlocked:
			return nil
		case !isFirst:
			time.Sleep(renewalPause)
		}
		j.lease, err = j.readLease()
	}
	return nil
}

// reaperArgs returns the command line of the reaper. Its environment is that of the command.
func (j *Job) reaperArgs(socket int) []string {
	numbers := fmt.Sprintln(socket, j.FD, j.ClosesFD, j.IsJoined, j.TerminatesChildren, j.sharesGroup, int(j.OnLoss), int(j.OnBlocking),
		int64(j.Grace), int64(j.lease.PolledAt), int64(j.lease.Deadline), int64(j.lease.SessionTTL), j.TerminatesChildrenOnFailure,
		int64(j.maxOutage), j.reclaimFlags, j.reclaimInode, j.stdout, j.stderr)
	return append([]string{reaperName, numbers[:len(numbers)-1], j.Binary}, j.Argv...)
}

// keyVariable passes the key of the lock to the reaper. Its command line would show it in listings.
const keyVariable = "LOCKFS_REAPER_KEY"

// parseReaperArgs is the reverse of reaperArgs.
func parseReaperArgs(args []string) (j *Job, socket int, err error) {
	if len(args) < 4 {
		return nil, 0, errors.New("only lockfs run starts this process")
	}
	j = &Job{Binary: args[2], Argv: args[3:]}
	_, err = fmt.Sscan(args[1], &socket, &j.FD, &j.ClosesFD, &j.IsJoined, &j.TerminatesChildren, &j.sharesGroup, &j.OnLoss, &j.OnBlocking,
		&j.Grace, &j.lease.PolledAt, &j.lease.Deadline, &j.lease.SessionTTL, &j.TerminatesChildrenOnFailure, &j.maxOutage, &j.reclaimFlags,
		&j.reclaimInode, &j.stdout, &j.stderr)
	return j, socket, err
}

// A message goes from one of the two processes to the other one.
type message struct {
	kind   messageKind
	number int
}

type messageKind byte

const (
	msgStarted    messageKind = 'b' // the command has started, with this PID
	msgNotStarted messageKind = 'f' // with this errno
	msgSignalled  messageKind = 's' // the sender has had this signal
	msgExited     messageKind = 'e' // the command has ended by itself, with this wait status
	msgLockLost   messageKind = 'l' // the grace begins, for this lossCause
	msgKilled     messageKind = 'k' // the reaper has done its killing, and this many processes survive
)

// A peer is the socket to the other process.
type peer int

// send sends a message. It ignores errors: receive tells of the end of the other process.
func (p peer) send(kind messageKind, number int) {
	flags := unix.MSG_NOSIGNAL
	if kind == msgLockLost || kind == msgSignalled {
		flags |= unix.MSG_DONTWAIT // nothing may delay the killing
	}
	for errors.Is(unix.Send(int(p), strconv.AppendInt([]byte{byte(kind)}, int64(number), 10), flags), unix.EINTR) {
	}
}

// sendSignals tells the other process of each signal of a channel.
func (p peer) sendSignals(signals <-chan os.Signal) {
	for sig := range signals {
		p.send(msgSignalled, int(sig.(unix.Signal)))
	}
}

// receive returns the messages of the other process. The channel is closed when that has ended.
func (p peer) receive() <-chan message {
	messages := make(chan message, 4)
	go func() {
		defer close(messages)
		for text := make([]byte, 32); ; {
			n, err := unix.Read(int(p), text)
			// it has left a message unread; its own ones follow
			if errors.Is(err, unix.EINTR) || errors.Is(err, unix.ECONNRESET) {
				continue
			} else if n <= 0 {
				return
			}
			number, _ := strconv.Atoi(string(text[1:n]))
			messages <- message{messageKind(text[0]), number}
		}
	}()
	return messages
}
