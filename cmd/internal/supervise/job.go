package supervise

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// A Job is a command to run under a held lock.
type Job struct {
	Binary    string
	Argv, Env []string

	Path               string        // the lock's path, for messages
	FD                 int           // the lock's descriptor
	ClosesFD           bool          // the command does not inherit FD
	IsJoined           bool          // the lock is shared with an enclosing process (--reentrant)
	TerminatesChildren bool          // terminate descendants even if the command exits normally
	OnLoss             unix.Signal   // sent when the lock is lost; 0 ignores the loss
	OnBlocking         unix.Signal   // sent when a request waits for the lock; 0 for none
	Grace              time.Duration // the time between OnLoss and SIGKILL, or DefaultGrace

	TerminatesChildrenOnFailure bool // like TerminatesChildren, but only after a nonzero exit

	// Reclaimer, if not nil, lets the command survive an outage by taking the lock back afterwards.
	// ClosesFD and TerminatesChildren must then be set too.
	//
	// The next three fields are for the helper process that starts the command. It uses them to
	// build a Reclaimer of its own, instead of inheriting the lock's descriptor.
	Reclaimer    *Reclaimer
	maxOutage    time.Duration
	reclaimFlags ioc.Flags
	reclaimInode uint64

	Capture        *Capture // if nil, the command inherits standard output and standard error
	stdout, stderr int      // the reaper's descriptors for the command's output

	// LeavesHeirs is set by Run if the command has exited but left behind descendants that may have
	// inherited the lock's descriptor.
	LeavesHeirs bool
	tree        *kill.Tree // the command's descendants; set by Run

	lease       lease.Reading // the last reading before the command started
	sharesGroup bool          // the command stays in the caller's process group

	isHelper   bool // the command runs on the side, and inherits none of the supervisor's roles
	isService  bool // the supervisor is the main process of a service, and stands in for the command
	notifyLink int  // the reaper's descriptor for notifying in the supervisor's name, or noLink
}

// noLock is the Job.FD of a Command. Only Child.Terminate makes its reaper act as after a loss.
const noLock = -1

func (j *Job) hasLock() bool { return j.FD != noLock }

// DefaultGrace is a Job.Grace value that derives the grace period from the session TTL.
const DefaultGrace time.Duration = -1

// grace returns the time between the OnLoss signal and SIGKILL. The signal is due that long before
// the lease's deadline.
//
// The caller of Run refuses a Grace that is too long for the session TTL. It is limited here as well,
// because the command can take its lock again in a session with a shorter TTL. With --max-outage
// there is no limit, because the grace period then counts as part of the outage.
func (j *Job) grace(r lease.Reading) time.Duration {
	endsWithLease := j.OnLoss != 0 && j.Reclaimer == nil && r.Deadline != boottime.Never
	switch {
	case j.Grace == DefaultGrace:
		return r.DefaultGrace()
	case endsWithLease:
		return min(j.Grace, r.SessionTTL/lease.GraceDivisor)
	}
	return j.Grace
}

// readLease returns a current lease reading, whose deadline is the time by which the command must
// be dead.
func (j *Job) readLease() (lease.Reading, error) {
	if j.Reclaimer != nil {
		return j.Reclaimer.read()
	}
	return lease.Read(j.FD, 0)
}

// terminatesChildrenAfter reports whether the command's descendants must be terminated, given the
// command's exit status.
//
// The Job's options can request this. It is also the default if a signal killed the command,
// because the descendants were then left behind by accident and might keep running without the
// lock. SIGPIPE does not count, because it is the normal way for a command in a pipeline to exit.
func (j *Job) terminatesChildrenAfter(status syscall.WaitStatus) bool {
	if j.TerminatesChildrenOnFailure && exitCode(status) != 0 {
		return true
	}
	if j.TerminatesChildren {
		return true
	}
	wasKilled := status.Signaled() && status.Signal() != unix.SIGPIPE
	return wasKilled && j.OnLoss != 0 && !j.IsJoined
}

// errLostBeforeStart means that the command was not started because its lock was already lost.
const errLostBeforeStart = unix.ENOLCK

// renewalPause is how often awaitLease checks whether a lease that is about to expire has been
// renewed.
const renewalPause = 20 * time.Millisecond

// awaitLease returns once enough of the lease remains to start the command without having to
// terminate it immediately. If the lease is about to expire, it waits for a renewal, and returns
// errLostBeforeStart if the lock is lost instead.
func (j *Job) awaitLease() (err error) {
	for isFirst := true; j.OnLoss != 0; isFirst = false {
		switch {
		case err != nil || j.lease.State == ioc.LostLock:
			return errLostBeforeStart
		case boottime.Now() < j.lease.Deadline-j.grace(j.lease):
			return nil
		case !isFirst && j.lease.State == ioc.Unlocked:
			return nil
		case !isFirst:
			time.Sleep(renewalPause)
		}
		j.lease, err = j.readLease()
	}
	return nil
}

// prepareService makes this process stand in for the command if it is the main process of a service.
// The caller must call the returned function after it has tried to start the reaper.
func (j *Job) prepareService() (closeFiles func(), err error) {
	j.isService = isService && !j.isHelper
	if j.isService {
		if j.notifyLink, err = startNotifyLink(); err != nil {
			return nil, err
		}
	}
	return func() {
		if j.notifyLink != noLink {
			unix.Close(j.notifyLink)
		}
		if !j.isHelper {
			closeActivationFiles(os.Getpid(), j.FD)
		}
	}, nil
}

// reaperArgs encodes the job as a command line for the reaper, the helper process that starts the
// command. The command's environment is not included, because the reaper is started with that
// environment.
func (j *Job) reaperArgs(socket int) []string {
	numbers := fmt.Sprintln(socket, j.FD, j.ClosesFD, j.IsJoined, j.TerminatesChildren, j.sharesGroup, int(j.OnLoss), int(j.OnBlocking),
		int64(j.Grace), int64(j.lease.PolledAt), int64(j.lease.Deadline), int64(j.lease.SessionTTL), j.TerminatesChildrenOnFailure,
		int64(j.maxOutage), j.reclaimFlags, j.reclaimInode, j.stdout, j.stderr, j.isHelper, j.isService, j.notifyLink)
	return append([]string{reaperName, numbers[:len(numbers)-1], j.Binary}, j.Argv...)
}

// keyVariable is the environment variable that passes a keyed lock's key to the reaper, the helper
// process that starts the command. On the command line, the key would be visible in process
// listings.
const keyVariable = "LOCKFS_REAPER_KEY"

// pathsVariable is the environment variable that passes KeyedLock.Paths to the reaper, joined by
// pathsSeparator. The paths are clean and absolute, so none of them contains that separator.
const (
	pathsVariable  = "LOCKFS_REAPER_PATHS"
	pathsSeparator = "//"
)

// parseReaperArgs decodes the command line that reaperArgs produces.
func parseReaperArgs(args []string) (j *Job, socket int, err error) {
	if len(args) < 4 {
		return nil, 0, errors.New("only lockfs run starts this process")
	}
	j = &Job{Binary: args[2], Argv: args[3:]}
	_, err = fmt.Sscan(args[1], &socket, &j.FD, &j.ClosesFD, &j.IsJoined, &j.TerminatesChildren, &j.sharesGroup, &j.OnLoss, &j.OnBlocking,
		&j.Grace, &j.lease.PolledAt, &j.lease.Deadline, &j.lease.SessionTTL, &j.TerminatesChildrenOnFailure, &j.maxOutage, &j.reclaimFlags,
		&j.reclaimInode, &j.stdout, &j.stderr, &j.isHelper, &j.isService, &j.notifyLink)
	return j, socket, err
}

// A message is sent between the main `lockfs run` process (the supervisor) and one of its helper
// processes (the reaper or the listener). The meaning of its number field depends on its kind.
type message struct {
	kind   messageKind
	number int
}

type messageKind byte

const (
	msgStarted    messageKind = 'b' // the command has started; number is its PID
	msgNotStarted messageKind = 'f' // the command could not start; number is the errno
	msgSignalled  messageKind = 's' // the sender received the signal number
	msgSentAlone  messageKind = 'a' // the signal number goes to the command, but not to its children
	msgHandedOver messageKind = 'h' // another process takes the command's place; number is its PID
	msgEnded      messageKind = 'd' // a command without a lock has exited; msgExited follows
	msgExited     messageKind = 'e' // the command exited on its own; number is its wait status
	msgLockLost   messageKind = 'l' // the grace period starts; number is the lossCause
	msgKilled     messageKind = 'k' // the reaper has finished killing; number counts survivors
)

// A peer is the descriptor of a socket that connects two of the processes of `lockfs run`.
type peer int

// send sends a message to the peer. It ignores errors, because the channel returned by p.receive
// already signals when the peer has exited.
func (p peer) send(kind messageKind, number int) {
	flags := unix.MSG_NOSIGNAL
	switch kind {
	case msgLockLost, msgSignalled, msgSentAlone, msgHandedOver:
		flags |= unix.MSG_DONTWAIT // a stopped peer must not delay the kill
	}
	for errors.Is(unix.Send(int(p), strconv.AppendInt([]byte{byte(kind)}, int64(number), 10), flags), unix.EINTR) {
	}
}

// sendSignals reports each signal from the channel to the peer.
func (p peer) sendSignals(signals <-chan os.Signal) {
	for sig := range signals {
		p.send(msgSignalled, int(sig.(unix.Signal)))
	}
}

// receive returns a channel of the peer's messages, which is closed when the peer exits.
func (p peer) receive() <-chan message {
	messages := make(chan message, 4)
	go func() {
		defer close(messages)
		for text := make([]byte, 32); ; {
			n, err := unix.Read(int(p), text)
			// ECONNRESET only means that the peer exited without reading all our messages. Its own
			// messages can still be read.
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
