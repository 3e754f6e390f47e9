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

// A KeyedLock describes the lock of a command that survives an outage. See ioc.Terms.
type KeyedLock struct {
	Path string
	// FD is a descriptor that the keeper replaces after each loss, so its number stays valid.
	FD        int
	Inode     uint64 // of the lock file, which finds it after a rename; Keep sets it
	Key       uint64
	MaxOutage time.Duration
	Flags     ioc.Flags // for a reclaim

	ReportsBlocking bool // Keeper.Blocked is used
	IsQuiet         bool // an outage is not reported on standard error
}

// A Keeper follows a keyed lock, and reclaims it after a loss. The supervisor and the reaper each
// have one, so either may be stopped. The lock is normally the supervisor's. The reaper asks about
// it by its key, and reclaims it only if the supervisor does not.
//
// The deadline moves only when the daemon says that this host has the lock and a lease. Any other
// answer, and the lack of one, lets it come closer.
type Reclaimer struct {
	KeyedLock
	reclaimDelay time.Duration
	lastReading  atomic.Pointer[lease.Reading]
	hasLock      atomic.Bool // FD has the lock
	isStopped    atomic.Bool // the lock is gone or Release has given up; FD is left alone from then on
	blocked      chan struct{}

	lostCh chan struct{} // closed when the lock is revoked or gone
	reason string        // set before that

	// Only the goroutine that supervises the command uses these.
	giveUpAt      time.Duration // the latest end of AwaitLock and Release
	signalTimeout time.Duration // how long they continue after a signal
	hasSurvivors  bool          // Release leaves the lock alone
	isInterrupted bool          // Release marks the value invalid

	mu          sync.Mutex    // held during calls on the mount, so nothing that kills may wait for it
	currentPath string        // Path, unless the file was renamed
	isOpen      bool          // FD is a descriptor of the lock file, and not of /dev/null
	isReleasing bool          // Release has begun
	orphanedAt  time.Duration // when the lock was first seen as an orphan; 0: it is none
}

const (
	retryPause    = 100 * time.Millisecond // between two attempts to reclaim or release
	maxCheckPause = time.Second            // bounds the time until a revocation is noticed
	reaperDelay   = time.Second            // the reaper leaves a reclaim to the supervisor for this time
	reportDelay   = 5 * time.Second        // a longer wait for the cluster is reported
)

// TerminationSignals ask run to end. Those that its caller ignores are not among them.
var TerminationSignals = slices.DeleteFunc([]os.Signal{unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM}, signal.Ignored)

// StartReclaimer gives a held lock its key, and follows it until Release.
func StartReclaimer(l KeyedLock) (*Reclaimer, error) {
	var st unix.Stat_t
	first, err := lease.Read(l.FD, 0)
	if err := cmp.Or(err, unix.Fstat(l.FD, &st)); err != nil {
		return nil, err
	}
	l.Inode = st.Ino
	// If the lock is still held after this reading, it becomes an orphan only after that renewal.
	first.Deadline += l.MaxOutage
	k := newReclaimer(l, first)
	k.isOpen = true
	_, err = callHoldOp(l.FD, ioc.Terms{Op: ioc.SetTerms, Key: l.Key, Time: l.MaxOutage})
	if errors.Is(err, unix.EIO) || errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED) {
		k.Release() // the key may be recorded all the same, and would keep the lock for no command
	}
	if err != nil {
		return nil, err
	}
	k.hasLock.Store(true)
	go k.follow()
	return k, nil
}

// followKey returns the keeper of the reaper, which has no descriptor yet.
func followKey(l KeyedLock, first lease.Reading) (k *Reclaimer, err error) {
	l.FD, err = unix.Open(os.DevNull, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	k = newReclaimer(l, first)
	// The reaper releases the lock only after the supervisor's death, to which a service manager
	// responds with SIGTERM. Nobody is waiting at a terminal then.
	k.reclaimDelay, k.signalTimeout, k.isInterrupted = reaperDelay, first.SessionTTL, true
	k.refresh(0) // the reaper needs a descriptor to act alone
	go k.follow()
	return k, nil
}

func newReclaimer(l KeyedLock, first lease.Reading) *Reclaimer {
	k := &Reclaimer{KeyedLock: l, blocked: make(chan struct{}, 1), lostCh: make(chan struct{}), giveUpAt: boottime.Never}
	k.currentPath, k.signalTimeout = l.Path, 2*exitTimeout
	k.lastReading.Store(&first)
	return k
}

// Blocked is that of Lock.
func (k *Reclaimer) Blocked() <-chan struct{} { return k.blocked }

// LossReason is that of Lock. The other process may have learned of the loss first.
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

// read returns the reading with the latest deadline. It makes no call on the mount.
func (k *Reclaimer) read() (lease.Reading, error) {
	r := *k.lastReading.Load()
	if k.isLost() || boottime.Now() >= r.Deadline {
		r.State = ioc.LostLock
	}
	return r, nil
}

// follow checks the lock from time to time, and at once when its descriptor reports a loss.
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

// refresh handles the events of the descriptor, asks about the lock, and reclaims it if it is an
// orphan. It returns the time until the next call.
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

// reclaim tries to take the orphan lock back, and returns the time until the next refresh.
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

// report prints a line. It does not wait for a full pipe.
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

// callKeyOp carries out an operation on the key. It opens the lock file if needed, and closes a
// descriptor that is of no more use.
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

// dropDescriptor closes the lock file. As long as it is open, a new daemon cannot tell that the
// session of the old one is unused.
func (k *Reclaimer) dropDescriptor() {
	k.orphanedAt = 0 // a stopping daemon shows an orphan too, and the supervisor goes first with the next one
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

// reopen opens the lock file, even if it was renamed. It returns ENOKEY if a daemon says that there
// is none.
func (k *Reclaimer) reopen() error {
	fd, err := openInode(k.currentPath, k.Inode)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		var path string
		if path, err = findRenamed(k.currentPath, k.Inode); errors.Is(err, unix.ENOKEY) {
			path, err = findRenamed(k.currentPath, k.Inode) // a rename during a search hides the file from it
		}
		if err == nil {
			k.currentPath = path
			fd, err = openInode(path, k.Inode)
		}
	}
	if err == nil {
		err = k.replaceDescriptor(fd)
	}
	k.isOpen = err == nil
	return err
}

// AwaitLock waits until FD has the lock again, if an outage has taken it, and reports whether it
// has.
func (k *Reclaimer) AwaitLock() bool {
	return k.retry(func() bool {
		k.refresh(0)
		return k.hasLock.Load() || k.isLost()
	}) && k.hasLock.Load()
}

// MarkInterrupted makes Release mark the value invalid, as the expiry of the lock would.
func (k *Reclaimer) MarkInterrupted() { k.isInterrupted = true }

// Release makes the lock an ordinary one, which ends with FD. After an outage it reclaims the lock
// first. The command and its descendants must be dead.
func (k *Reclaimer) Release() {
	defer k.isStopped.Store(true)
	isReleased := !k.hasSurvivors && k.retry(func() bool {
		k.mu.Lock()
		k.isReleasing = true
		// EACCES: the mode does not write, or FD has no lock to release yet
		if !k.isInterrupted || isNilOr(ioc.Invalidate(k.FD), unix.EACCES) {
			// The result proves nothing: a repetition succeeds even if the first call is never committed.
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

// retry calls try until it returns true. It gives up at the deadline and soon after a signal, even
// if try blocks. A signal does not stop it immediately, because a healthy cluster is about to answer.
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
