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

// A lossCause says why the command must end.
type lossCause int

const (
	lossReported      lossCause = iota + 1 // the daemon has reported the loss, or has ended
	lossNotRenewed                         // the deadline is near
	lossNotWatched                         // this process has no descriptor left for a timer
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

// A loss is the news that the command must end.
type loss struct {
	cause       lossCause
	killTime    time.Duration // of package boottime
	killTimeout time.Duration // how long to wait for killed processes
}

// announceGrace tells the daemon that the command is ended after a loss, and reads the lease.
func (j *Job) announceGrace(before lease.Reading) (lease.Reading, error) {
	if j.OnLoss == 0 || j.Reclaimer != nil { // a keyed lock stays after a loss anyway
		return j.readLease()
	}
	return lease.Read(j.FD, max(j.grace(before), 1))
}

// watchLoss sends one loss: when the daemon reports it, when the deadline is near, or when lose is
// called. Its goroutines end with the process.
func (j *Job) watchLoss() (losses <-chan loss, lose func(lossCause)) {
	ctx, cancel := context.WithCancelCause(context.Background())
	go func() {
		if j.Reclaimer != nil {
			<-j.Reclaimer.lostCh
			cancel(lossReported)
		} else if isLost(j.FD, -1) {
			cancel(lossReported)
		}
	}()
	var mustAnnounce atomic.Bool // the daemon or the lock is new since the announcement
	mustAnnounce.Store(j.lease.Deadline == boottime.Never)
	read := func() (lease.Reading, error) {
		r, err := lease.Read(j.FD, 0)
		switch {
		case err != nil:
			return r, err
		case r.State == ioc.LostLock:
			cancel(lossReported)
			return r, lossReported
		case r.State == ioc.Unlocked: // the command has released the lock, and has nothing to lose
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
		last, err := lease.Watch{Read: read, Lead: j.leadTime}.Await(ctx, j.lease)
		l := loss{cause: lossNotWatched, killTime: boottime.Now() + min(j.grace(last), maxGrace), killTimeout: last.SessionTTL}
		if !errors.As(err, &l.cause) && errors.Is(err, lease.ErrNotRenewed) {
			l.cause = timeIsUp
		}
		if j.isGraceInTime(last) {
			l.killTime = min(l.killTime, last.Deadline)
		}
		result <- l
	}()
	return result, func(cause lossCause) { cancel(cause) }
}

// maxGrace keeps the sum of a time and a grace from overflowing.
const maxGrace = boottime.Never / 2

// isLost reports whether a descriptor loses its lock within a timeout of poll(2).
func isLost(fd, timeout int) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd)}}, timeout)
		if !errors.Is(err, unix.EINTR) {
			return n > 0
		}
	}
}

// awaitKillTime returns a channel that is closed at the kill time.
func (l loss) awaitKillTime() <-chan struct{} {
	due := make(chan struct{})
	go func() {
		defer close(due)
		if timer, err := boottime.NewTimer(); err == nil { // else the kill comes early
			defer timer.Close()
			timer.Set(l.killTime)
			<-timer.C
		}
	}()
	return due
}

// descendants returns the tree below some processes. These stay open until this process ends.
func descendants(parents ...*kill.Process) *kill.Tree {
	if self, err := kill.OpenSelf(); err == nil { // the mount was found through /proc
		parents = append(parents, self)
	}
	return &kill.Tree{Parents: parents}
}

// killTree kills a tree. It waits for a time for processes that are slow to die.
func killTree(tree *kill.Tree, patience time.Duration) []kill.Survivor {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return tree.KillAndWait(ctx)
}

// reportSurvivors prints the processes that could not be ended.
func reportSurvivors(path string, survivors []kill.Survivor) {
	var refused, slow []string
	for _, s := range survivors {
		if s.IsRefused {
			refused = append(refused, s.String())
		} else {
			slow = append(slow, s.String())
		}
	}
	if refused != nil {
		output.Linef(Stderr, "lockfs: run %s: these processes are still running, because this user cannot signal them: %s; kill them as root",
			path, strings.Join(refused, ", "))
	}
	if slow != nil {
		output.Linef(Stderr, "lockfs: run %s: these processes were killed and are still blocked in the kernel: %s; their last writes may still arrive",
			path, strings.Join(slow, ", "))
	}
}
