package dirflock

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// Options are the arguments of [New]. All must be set.
type Options struct {
	MountPoint string
	Dev        uint64 // st_dev of the mount
	// PathOf returns the path of a directory in the tree, or "" if it has been removed.
	PathOf func(ino uint64) string
	Logger *slog.Logger
}

// A Blocker has the helper hold a shared flock(2) on each directory of one mount that is open. It
// starts the helper when the first directory is opened.
type Blocker struct {
	options   Options
	waiters   waiterLog
	warnings  rate.Sometimes
	helperPID atomic.Uint32 // 0 while there is no helper
	helper    *helper       // belongs to the goroutine that runs work

	wake     chan struct{} // signals that changed has grown
	stopped  chan struct{} // closed by Stop
	stopOnce sync.Once
	worker   sync.WaitGroup

	mu      sync.Mutex
	dirs    map[uint64]*directory // by inode number
	changed []uint64              // directories that the helper may have to lock or unlock
}

// A directory is one that programs have open.
type directory struct {
	opens    int
	isLocked bool
	attempt  chan struct{} // closed when the helper has tried to lock it; nil if no attempt is due
}

// ErrStopped is the result of Block after Stop.
var ErrStopped = errors.New("the mount is being closed")

// helperTimeout limits how long the daemon waits for the helper. The helper's path lookup can be
// stuck behind a mkdir(2) that waits for a quorum, for example.
const helperTimeout = 5 * time.Second

// The kernel fails the lookup of a moved directory with ESTALE while any rename is in progress on
// the mount, and has no event for the end of that. These delays separate the attempts.
const (
	firstRetryDelay = time.Millisecond
	lastRetryDelay  = 256 * time.Millisecond
)

// New returns a Blocker that makes no calls on the mount before Start.
func New(o Options) *Blocker {
	b := &Blocker{
		options:  o,
		warnings: rate.Sometimes{Interval: time.Minute},
		wake:     make(chan struct{}, 1),
		stopped:  make(chan struct{}),
		dirs:     make(map[uint64]*directory),
	}
	b.waiters = waiterLog{options: o, isBlocked: b.isLocked, hasDirectories: b.hasDirectories}
	return b
}

// Start begins to lock directories, including those passed to Restore.
func (b *Blocker) Start() { b.worker.Go(b.work) }

// Block counts an open of a directory, and returns once the helper holds the lock or has failed to
// take it. It calls park before it waits. The caller must call Unblock unless there is an error.
func (b *Blocker) Block(ino uint64, park func()) error {
	attempt := b.addOpen(ino)
	if attempt == nil {
		return nil
	}

	park()
	timeout := time.NewTimer(helperTimeout)
	defer timeout.Stop()
	select {
	case <-attempt:
	case <-timeout.C:
		b.warn(ino, errors.New(helperName+" is not responding"))
	case <-b.stopped:
		b.Unblock(ino)
		return ErrStopped
	}
	return nil
}

// Restore counts an open that the previous daemon had passed to Block. It does not wait.
func (b *Blocker) Restore(ino uint64) { b.addOpen(ino) }

// Unblock undoes one Block or Restore. It does not wait for the helper.
func (b *Blocker) Unblock(ino uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	d := b.dirs[ino]
	d.opens--
	if d.opens == 0 {
		delete(b.dirs, ino)
		b.noteChange(ino)
	}
}

// IsHelper reports whether a request from the given thread comes from the helper. b may be nil.
func (b *Blocker) IsHelper(thread uint32) bool {
	return b != nil && thread != 0 && thread == b.helperPID.Load()
}

// Stop makes Block fail, and tells the helper to exit. It does not wait. If another daemon serves
// the mount, the helper leaves its waiters to that daemon's helper.
func (b *Blocker) Stop() {
	b.stopOnce.Do(func() { close(b.stopped) })
	b.waiters.stop()
}

// Close calls Stop, and waits for the helper to exit. The mount's connection must have ended.
func (b *Blocker) Close() {
	b.Stop()
	exited := make(chan struct{})
	go func() {
		b.worker.Wait()
		close(exited)
	}()
	select {
	case <-exited:
	case <-time.After(helperTimeout):
	}
}

// addOpen returns the attempt to wait for, or nil if the directory is already locked.
func (b *Blocker) addOpen(ino uint64) <-chan struct{} {
	defer b.waiters.checkSoon()
	b.mu.Lock()
	defer b.mu.Unlock()
	d := b.dirs[ino]
	if d == nil {
		d = new(directory)
		b.dirs[ino] = d
	}
	d.opens++
	if !d.isLocked {
		b.requestLock(ino, d)
	}
	return d.attempt
}

// requestLock needs mu.
func (b *Blocker) requestLock(ino uint64, d *directory) {
	if d.attempt == nil {
		d.attempt = make(chan struct{})
		b.noteChange(ino)
	}
}

// noteChange needs mu.
func (b *Blocker) noteChange(ino uint64) {
	b.changed = append(b.changed, ino)
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

func (b *Blocker) isLocked(ino uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.dirs[ino] != nil && b.dirs[ino].isLocked
}

func (b *Blocker) hasDirectories() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.dirs) > 0
}

// work passes changes on to the helper until Stop is called.
func (b *Blocker) work() {
	for {
		var exited <-chan struct{}
		if b.helper != nil {
			exited = b.helper.exited
		}

		select {
		case <-b.wake:
			for _, ino := range b.takeChanges() {
				b.update(ino)
			}
		case <-exited:
			b.dropHelper()
		case <-b.stopped:
			if b.helper != nil {
				b.helper.stop()
			}
			return
		}
	}
}

func (b *Blocker) takeChanges() []uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	changed := b.changed
	b.changed = nil
	return changed
}

// update makes the helper lock a directory if it is open, and unlock it otherwise.
func (b *Blocker) update(ino uint64) {
	b.mu.Lock()
	d := b.dirs[ino]
	needsLock := d != nil && d.attempt != nil
	b.mu.Unlock()
	if d == nil && b.helper != nil {
		b.helper.unlock(ino)
	}
	if !needsLock {
		return
	}

	err := b.lock(ino)
	b.mu.Lock()
	d.isLocked = err == nil
	close(d.attempt)
	d.attempt = nil
	b.mu.Unlock()
	if err != nil && !errors.Is(err, errRemoved) {
		b.warn(ino, err)
	}
}

// errRemoved needs no warning, because no other host can open a removed directory by its name.
var errRemoved = errors.New("the directory has been removed")

// lock has the helper lock a directory. It tries again if a rename may have got in the way.
func (b *Blocker) lock(ino uint64) error {
	for delay := firstRetryDelay; ; delay *= 2 {
		path := b.options.PathOf(ino)
		if path == "" {
			return errRemoved
		}
		err := b.lockPath(ino, path)
		if err == nil {
			return nil
		}

		mayPass := errors.Is(err, errMoved) || errors.Is(err, errHelperExited) || b.options.PathOf(ino) != path
		if !mayPass || delay > lastRetryDelay {
			return err
		}
		time.Sleep(delay)
	}
}

func (b *Blocker) lockPath(ino uint64, path string) error {
	if b.helper == nil {
		h, err := startHelper(b.options)
		if err != nil {
			return fmt.Errorf("start %s: %w", helperName, err)
		}
		b.helper = h
		b.helperPID.Store(h.pid)
	}

	err := b.helper.lock(ino, path)
	if errors.Is(err, errHelperExited) {
		b.dropHelper()
	}
	return err
}

// dropHelper forgets a helper that has exited, and has its directories locked by a new one.
func (b *Blocker) dropHelper() {
	b.helperPID.Store(0)
	b.helper.stop()
	b.helper = nil

	b.mu.Lock()
	defer b.mu.Unlock()
	for ino, d := range b.dirs {
		if d.isLocked {
			d.isLocked = false
			b.requestLock(ino, d)
		}
	}
}

func (b *Blocker) warn(ino uint64, err error) {
	select {
	case <-b.stopped: // calls fail because the connection has ended
		return
	default:
	}
	b.warnings.Do(func() {
		b.options.Logger.Warn("cannot block flock(2) on a directory; such a lock would not exclude other hosts",
			"mountpoint", b.options.MountPoint, "directory", b.options.PathOf(ino), "err", err)
	})
}
