package supervise

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// A KeyedLock describes the lock taken by `lockfs run --max-outage`. Both the lock and the command
// survive an outage. See ioc.Terms.
type KeyedLock struct {
	Path string
	// Paths lists where to reopen the file (see reclaimPaths). StartReclaimer sets it.
	Paths []string
	// FD is the lock's descriptor. Whenever an outage invalidates it, the Reclaimer replaces it
	// with dup3(2), so the descriptor number stays the same.
	FD        int
	Inode     uint64 // for finding the file after a rename; set by StartReclaimer
	Key       uint64
	MaxOutage time.Duration
	Flags     ioc.Flags // request flags for reclaiming the lock

	ReportsBlocking bool // the caller uses Reclaimer.Blocked
	IsQuiet         bool // do not report outages on standard error
}

// A Reclaimer monitors a keyed lock, and reclaims it after an outage has orphaned it. The main
// `lockfs run` process (the supervisor) and the command's parent process (the reaper) each have
// one, so that monitoring continues if either is stopped. The supervisor normally holds the lock.
// The reaper polls the lock by its key, and reclaims it only if the supervisor fails to.
//
// The command's deadline is extended only when the daemon confirms that this host has both the lock
// and a lease. After any other response, or none, the countdown continues.
type Reclaimer struct {
	KeyedLock
	reclaimDelay time.Duration
	lastReading  atomic.Pointer[lease.Reading]
	hasLock      atomic.Bool // FD has the lock
	isStopped    atomic.Bool // the lock is gone or Release has returned; FD is not touched again
	blocked      chan struct{}

	lostCh chan struct{} // closed when the lock is revoked or gone
	reason string        // why the lock was lost; set before lostCh is closed

	// Only the goroutine that supervises the command uses these fields.
	giveUpAt      time.Duration // when AwaitLock and Release give up, by CLOCK_BOOTTIME
	signalTimeout time.Duration // how long they keep trying after a termination signal
	hasSurvivors  bool          // processes are still alive, so Release must keep the lock
	isInterrupted bool          // Release marks the value invalid

	mu           sync.Mutex    // held across calls on the mount, so the kill path must not take it
	currentPaths []string      // Paths, unless the file was renamed
	isOpen       bool          // FD refers to the lock file, rather than /dev/null
	isReleasing  bool          // Release has been called
	orphanedAt   time.Duration // when the lock was first seen as an orphan; 0 if it is not one
}

const (
	retryPause    = 100 * time.Millisecond // between attempts to reclaim or release
	maxCheckPause = time.Second            // the longest time until a revocation is noticed
	reaperDelay   = time.Second            // the supervisor's head start for reclaiming
	reportDelay   = 5 * time.Second        // waits longer than this are reported
)

// TerminationSignals are the signals that ask `lockfs run` to exit. Signals that were already
// ignored when it started are left out. So is SIGHUP in a service, where it asks for a reload.
var TerminationSignals = slices.DeleteFunc([]os.Signal{unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM}, func(sig os.Signal) bool {
	return signal.Ignored(sig) || (isService && sig == unix.SIGHUP)
})

// StartReclaimer turns a held lock into a keyed lock, and monitors it until Release is called.
func StartReclaimer(l KeyedLock) (*Reclaimer, error) {
	var st unix.Stat_t
	first, err := lease.Read(l.FD, 0)
	if err := cmp.Or(err, unix.Fstat(l.FD, &st)); err != nil {
		return nil, err
	}
	l.Inode = st.Ino
	l.Paths, err = reclaimPaths(l.Path, st.Dev)
	if err != nil {
		return nil, err
	}

	// If the lock is still held when it gets its key below, it cannot become an orphan before this
	// reading's deadline. It is therefore safe to count the outage from there.
	first.Deadline += l.MaxOutage
	k := newReclaimer(l, first)
	k.isOpen = true
	_, err = callHoldOp(l.FD, ioc.Terms{Op: ioc.SetTerms, Key: l.Key, Time: l.MaxOutage})
	if errors.Is(err, unix.EIO) || errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED) {
		// The key may have been committed anyway, and would reserve the lock for a command that
		// never runs.
		k.Release()
	}
	if err != nil {
		return nil, err
	}

	k.hasLock.Store(true)
	go k.follow()
	return k, nil
}

// followKey creates and starts a Reclaimer that identifies a keyed lock by its key alone. It is
// used by the helper process that starts the command, because that process does not inherit the
// lock's descriptor.
func followKey(l KeyedLock, first lease.Reading) (k *Reclaimer, err error) {
	l.FD, err = unix.Open(os.DevNull, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	k = newReclaimer(l, first)
	// The reaper releases the lock only after the supervisor has died, and a service manager
	// responds to that death with SIGTERM. Nobody is waiting at a terminal then, so keep trying for
	// a whole session TTL after the signal.
	k.reclaimDelay = reaperDelay
	k.signalTimeout = first.SessionTTL
	k.isInterrupted = true
	k.refresh(0) // opens the descriptor that declareSoleReleaser needs
	go k.follow()
	return k, nil
}

func newReclaimer(l KeyedLock, first lease.Reading) *Reclaimer {
	k := &Reclaimer{KeyedLock: l, blocked: make(chan struct{}, 1), lostCh: make(chan struct{}), giveUpAt: boottime.Never}
	k.currentPaths = slices.Clone(l.Paths)
	k.signalTimeout = 2 * exitTimeout
	k.lastReading.Store(&first)
	return k
}

// Blocked implements Lock.
func (k *Reclaimer) Blocked() <-chan struct{} { return k.blocked }

// LossReason implements Lock. It blocks until k itself has noticed that the lock is lost. That may
// take a moment if the caller learned of the loss from another process.
func (k *Reclaimer) LossReason() string {
	<-k.lostCh
	return k.reason
}

func (k *Reclaimer) isLost() bool {
	select {
	case <-k.lostCh:
		return true
	default:
		return false
	}
}

// read returns the lease as the daemon last confirmed it. It uses a cached copy instead of
// accessing the mount, so it never blocks.
func (k *Reclaimer) read() (lease.Reading, error) {
	r := *k.lastReading.Load()
	if k.isLost() || boottime.Now() >= r.Deadline {
		r.State = ioc.LostLock
	}
	return r, nil
}

// follow checks the lock periodically, and immediately when its descriptor reports an event, until
// the Reclaimer is stopped.
func (k *Reclaimer) follow() {
	watched := []unix.PollFd{{Fd: int32(k.FD)}}
	if k.ReportsBlocking {
		watched[0].Events = unix.POLLPRI
	}
	for !k.isStopped.Load() {
		pause := k.refresh(watched[0].Revents)
		if _, err := unix.Poll(watched, int(pause.Milliseconds())+1); err != nil {
			watched[0].Revents = 0
		}
	}
}

// refresh handles the descriptor's poll events, and asks the daemon for the status of the keyed
// lock. If the lock is still held, refresh extends the time for which the command may run. If an
// outage has orphaned the lock, refresh tries to take it back. If the lock was revoked or is gone,
// refresh marks it as lost. It returns how long to wait before calling it again.
func (k *Reclaimer) refresh(events int16) (pause time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case k.isStopped.Load():
		return 0
	case events&^unix.POLLPRI != 0:
		k.dropDescriptor()
	case events != 0:
		k.takeNotices()
	}

	asked := boottime.Now()
	t, err := k.callKeyOp(ioc.CheckKey)
	switch {
	case errors.Is(err, unix.ENOKEY):
		k.isStopped.Store(true)
		k.markLost("the cluster no longer has it")
	case err != nil:
	case t.Status&ioc.KeyRevoked != 0 && !k.isReleasing:
		k.markLost(t.Note)
	case t.Status&ioc.KeyOrphaned != 0:
		return k.reclaim(asked)
	case t.Left > 0:
		k.orphanedAt = 0
		r := lease.ReadingOf(asked, ioc.Lease{Left: t.Left + k.MaxOutage, SessionTTL: t.SessionTTL, State: ioc.Held})
		if r.Deadline > k.lastReading.Load().Deadline {
			k.lastReading.Store(&r)
		}
		return min(r.PollInterval(), maxCheckPause)
	}
	return retryPause
}

// reclaim tries to take back the lock, once it has been an orphan for k.reclaimDelay. It returns
// how long to wait before checking the lock again.
func (k *Reclaimer) reclaim(now time.Duration) (pause time.Duration) {
	k.orphanedAt = cmp.Or(k.orphanedAt, now)
	if now-k.orphanedAt < k.reclaimDelay && !k.isReleasing {
		return retryPause
	}
	k.orphanedAt = 0
	if _, err := k.callKeyOp(ioc.Reclaim); err != nil {
		return retryPause
	}
	k.hasLock.Store(true)
	k.report("the lock is back")
	return 0
}

func (k *Reclaimer) markLost(reason string) {
	if !k.isLost() {
		k.reason = reason
		close(k.lostCh)
	}
}

// report prints a status line in the background, so that a full pipe cannot block the caller.
func (k *Reclaimer) report(text string) {
	if !k.IsQuiet && !k.isReleasing {
		go output.Linef(os.Stderr, "lockfs: run %s: %s", k.Path, text)
	}
}

func (k *Reclaimer) takeNotices() {
	for n, err := ioc.TakeNotice(k.FD); err == nil; n, err = ioc.TakeNotice(k.FD) {
		if n.Kind == ioc.Blocking && len(k.blocked) == 0 {
			k.blocked <- struct{}{}
		}
	}
}

// callKeyOp makes a request about the keyed lock, such as ioc.CheckKey or ioc.Reclaim. It first
// reopens the lock file if necessary. If the request fails in a way that suggests a broken
// descriptor, callKeyOp closes the file, so that the next call reopens it.
func (k *Reclaimer) callKeyOp(op ioc.TermsOp) (ioc.Terms, error) {
	if !k.isOpen {
		if err := k.reopen(); err != nil {
			return ioc.Terms{}, err
		}
	}
	t, err := callHoldOp(k.FD, ioc.Terms{Op: op, Key: k.Key, Flags: k.Flags})
	if err != nil && !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.ENOKEY) {
		k.dropDescriptor()
	}
	return t, err
}

func callHoldOp(fd int, t ioc.Terms) (ioc.Terms, error) {
	for {
		if answer, err := ioc.CallTerms(fd, t); !errors.Is(err, unix.EINTR) {
			return answer, err
		}
	}
}

// dropDescriptor closes the lock file, because an open file would keep a restarted daemon from
// closing the previous session early. It does so by redirecting k.FD to /dev/null, which reserves
// that number for reopening the file.
func (k *Reclaimer) dropDescriptor() {
	// Restart the delay that lets the supervisor reclaim the lock before the reaper does. A daemon
	// that is shutting down also reports an orphan, and the supervisor should still get the first
	// attempt once the next daemon is running.
	k.orphanedAt = 0
	if null, err := unix.Open(os.DevNull, unix.O_RDONLY|unix.O_CLOEXEC, 0); err == nil {
		k.isOpen = k.replaceDescriptor(null) != nil
	}
	if k.hasLock.Swap(false) && !k.isLost() {
		left := (k.lastReading.Load().Deadline - boottime.Now()).Round(time.Second)
		k.report("cut off from the cluster; the command may continue for " + max(left, 0).String())
	}
}

func (k *Reclaimer) replaceDescriptor(fd int) error {
	defer unix.Close(fd)
	return unix.Dup3(fd, k.FD, unix.O_CLOEXEC)
}

// reopen opens the lock file again as descriptor k.FD, even if the file was renamed. It returns
// ENOKEY if the daemon is reachable and reports that the lock is gone.
func (k *Reclaimer) reopen() (err error) {
	for i := range k.currentPaths {
		if err = k.reopenAt(i); err == nil || errors.Is(err, unix.ENOKEY) {
			break
		}
	}
	return err
}

// reopenAt is like reopen, but tries only k.currentPaths[i].
func (k *Reclaimer) reopenAt(i int) error {
	fd, err := openInode(k.currentPaths[i], k.Inode)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		var path string
		if path, err = findRenamed(k.currentPaths[i], k.Inode); errors.Is(err, unix.ENOKEY) {
			path, err = findRenamed(k.currentPaths[i], k.Inode) // a concurrent rename can hide it
		}
		if err == nil {
			k.currentPaths[i] = path
			fd, err = openInode(path, k.Inode)
		}
	}
	if err == nil {
		err = k.replaceDescriptor(fd)
	}
	k.isOpen = err == nil
	return err
}

// AwaitLock waits until the lock has been reclaimed after an outage, and reports whether it was.
func (k *Reclaimer) AwaitLock() bool {
	return k.retry(func() bool {
		k.refresh(0)
		return k.hasLock.Load() || k.isLost()
	}) && k.hasLock.Load()
}

// MarkInterrupted records that the command was interrupted. Release then marks the file's value as
// invalid, just as if the lock had expired.
func (k *Reclaimer) MarkInterrupted() { k.isInterrupted = true }

// Release turns the keyed lock back into an ordinary one, which is released when FD is closed.
// After an outage, it first reclaims the lock. The command and its descendants must be dead.
func (k *Reclaimer) Release() {
	defer k.isStopped.Store(true)
	isReleased := !k.hasSurvivors && k.retry(func() bool {
		k.mu.Lock()
		k.isReleasing = true
		// EACCES means that the mode is read-only, or that FD has not reclaimed the lock yet.
		if !k.isInterrupted || isNilOr(ioc.Invalidate(k.FD), unix.EACCES) {
			// Success proves nothing, because a repeated call succeeds even if the first is never
			// committed. The refresh below checks that the key is really gone.
			_ = ioc.EndPersistence(k.FD)
		}
		k.mu.Unlock()
		k.refresh(0)
		return k.isStopped.Load()
	})
	if !isReleased {
		output.Linef(Stderr, "lockfs: run %s: the lock was not released, and is kept until it expires; see lockfs why", k.Path)
	}
}

func isNilOr(err, target error) bool { return err == nil || errors.Is(err, target) }

// retry calls the given function until it succeeds, and reports whether it did. It gives up at the
// deadline, or shortly after a termination signal, even if the function is blocked. The short delay
// after a signal gives a healthy cluster time to respond.
func (k *Reclaimer) retry(try func() bool) bool {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, TerminationSignals...)
	defer signal.Stop(signals)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	if !k.IsQuiet {
		defer time.AfterFunc(reportDelay, func() {
			output.Linef(os.Stderr, "lockfs: run %s: the command is not running; waiting for the cluster before releasing the lock", k.Path)
		}).Stop()
	}

	isDone := make(chan struct{})
	go func() {
		for ; ctx.Err() == nil; time.Sleep(retryPause) {
			if try() {
				close(isDone)
				return
			}
		}
	}()

	for {
		select {
		case <-isDone:
			return true
		case <-signals:
			k.giveUpAt = min(k.giveUpAt, boottime.Now()+k.signalTimeout)
			signal.Stop(signals) // further signals must not restart the timer
		case <-time.After(max(min(k.lastReading.Load().Deadline, k.giveUpAt)-boottime.Now(), exitTimeout)):
			return false
		}
	}
}
