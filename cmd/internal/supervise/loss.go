package supervise

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// A lossCause is the reason why the command must be terminated.
type lossCause int

const (
	lossReported      lossCause = iota + 1 // the daemon reported the loss, or has exited
	lossNotRenewed                         // the deadline is near
	lossNotWatched                         // there is no free descriptor for a timer
	lossOutageTooLong                      // the deadline of a keyed lock is near
)

func (c lossCause) Error() string {
	switch c {
	case lossNotRenewed:
		return lease.ErrNotRenewed.Error()
	case lossOutageTooLong:
		return "the outage has lasted longer than --max-outage"
	case lossNotWatched:
		return "its lease cannot be watched: too many open files"
	}
	return ""
}

// A loss is a notification that the command must be terminated.
type loss struct {
	cause       lossCause
	killTime    time.Duration // when to send SIGKILL, in boot time
	killTimeout time.Duration // how long to wait for killed processes to die
}

// announceGrace tells the daemon how long it takes to terminate the command after the lock is lost.
// The daemon then makes the next holder wait until the command is dead. The daemon's reply also
// describes the current lease, and announceGrace returns that information.
func (j *Job) announceGrace(before lease.Reading) (lease.Reading, error) {
	if j.OnLoss == 0 || j.Reclaimer != nil { // a keyed lock outlives a loss anyway
		return j.readLease()
	}
	return lease.Read(j.FD, max(j.grace(before), 1))
}

// watchLoss returns a channel that receives a single value when the command must be terminated.
// That happens when the daemon reports that the lock is lost, when the lease is about to expire, or
// when the caller calls the returned function. watchLoss starts goroutines that run until the
// process exits.
func (j *Job) watchLoss() (losses <-chan loss, lose func(lossCause)) {
	if !j.hasLock() {
		return j.watchTermination()
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	go func() {
		if j.Reclaimer != nil {
			<-j.Reclaimer.lostCh
			cancel(lossReported)
		} else if isLost(j.FD, -1) {
			cancel(lossReported)
		}
	}()
	// mustAnnounce is true while the lease has no deadline. This means that the command has released
	// the lock, or that the descriptor reports no lease. If a deadline appears, as with a new lock,
	// the daemon must be told the command's grace period again (see announceGrace).
	var mustAnnounce atomic.Bool
	mustAnnounce.Store(j.lease.Deadline == boottime.Never)
	read := func() (lease.Reading, error) {
		r, err := lease.Read(j.FD, 0)
		switch {
		case err != nil:
			return r, err
		case r.State == ioc.LostLock:
			cancel(lossReported)
			return r, lossReported
		case r.State == ioc.Unlocked: // the command released the lock, so there is nothing to lose
			r.Deadline = boottime.Never
		}
		if hasNone := r.Deadline == boottime.Never; mustAnnounce.Swap(hasNone) && !hasNone {
			_, err = j.announceGrace(r)
		}
		return r, err
	}
	timeIsUp := lossNotRenewed
	if j.Reclaimer != nil {
		read, timeIsUp = j.Reclaimer.read, lossOutageTooLong
	}

	result := make(chan loss, 1)
	go func() {
		last, err := lease.Watch{Read: read, Lead: j.grace}.Await(ctx, j.lease)
		endOfGrace := boottime.Now() + min(j.grace(last), maxGrace)
		l := loss{cause: lossNotWatched, killTime: min(endOfGrace, last.Deadline), killTimeout: last.SessionTTL}
		if !errors.As(err, &l.cause) && errors.Is(err, lease.ErrNotRenewed) {
			l.cause = timeIsUp
		}
		result <- l
	}()
	return result, func(cause lossCause) { cancel(cause) }
}

// watchTermination is watchLoss for a command without a lock.
func (j *Job) watchTermination() (losses <-chan loss, lose func(lossCause)) {
	result := make(chan loss, 1)
	return result, func(cause lossCause) {
		select {
		case result <- loss{cause: cause, killTime: boottime.Now() + j.Grace, killTimeout: j.lease.SessionTTL}:
		default:
		}
	}
}

// maxGrace caps the grace period between the --on-loss signal and SIGKILL, so that adding it to a
// time cannot overflow.
const maxGrace = boottime.Never / 2

// isLost waits for the lock on fd to be lost, and reports whether it was. timeout is in
// milliseconds, or -1 for no limit, as in poll(2).
func isLost(fd, timeout int) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd)}}, timeout)
		if !errors.Is(err, unix.EINTR) {
			return n > 0
		}
	}
}

// awaitKillTime returns a channel that is closed when it is time to send SIGKILL.
func (l loss) awaitKillTime() <-chan struct{} {
	due := make(chan struct{})
	go func() {
		defer close(due)
		if timer, err := boottime.NewTimer(); err == nil { // without a timer, kill immediately
			defer timer.Close()
			timer.Set(l.killTime)
			<-timer.C
		}
	}()
	return due
}

// descendants returns a tree of the descendants of this process and of the given processes. It
// opens a kill.Process for this process and never closes it.
func descendants(parents ...*kill.Process) *kill.Tree {
	if self, err := kill.OpenSelf(); err == nil { // /proc exists, or the mount would not have been found
		parents = append(parents, self)
	}
	return &kill.Tree{Parents: parents}
}

// killTree kills a tree, waits up to the given time for its processes to die, and returns the
// survivors.
func killTree(tree *kill.Tree, patience time.Duration) []kill.Survivor {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return tree.KillAndWait(ctx)
}

// reportSurvivors prints the processes that could not be killed.
func reportSurvivors(subject string, survivors []kill.Survivor) {
	var refused, slow []string
	for _, s := range survivors {
		if s.IsRefused {
			refused = append(refused, s.String())
		} else {
			slow = append(slow, s.String())
		}
	}
	if refused != nil {
		output.Linef(Stderr, "lockfs: %s: these processes are still running, because this user cannot signal them: %s; kill them as root",
			subject, strings.Join(refused, ", "))
	}
	if slow != nil {
		output.Linef(Stderr, "lockfs: %s: these processes were killed and are still blocked in the kernel: %s; their last writes may still arrive",
			subject, strings.Join(slow, ", "))
	}
}
