package run

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/keyname"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// An acquiredLock is a lock that this process holds through a descriptor.
type acquiredLock struct {
	fd    int
	path  string // absolute path of the lock file
	mode  queue.Mode
	token uint64
	slot  int // the slot number with --slots; otherwise 0

	isJoined bool // shared with the process that took it (--reentrant)
	events   *client.HeldLock
}

// Blocked implements supervise.Lock.
func (h acquiredLock) Blocked() <-chan struct{} { return h.events.Blocked() }

// LossReason implements supervise.Lock.
func (h acquiredLock) LossReason() string {
	if err := h.events.Err(); err != nil {
		return strings.TrimPrefix(strings.TrimPrefix(err.Error(), client.ErrLost.Error()), ": ")
	}
	return ""
}

// acquireLock opens the lock file for path, creating it if necessary, and waits for the lock.
func (o *options) acquireLock(path string) (acquiredLock, error) {
	file, err := lockFileOf(path)
	if err != nil {
		return acquiredLock{}, err
	}
	h, err := o.acquireLockFile(file)
	if errors.Is(err, unix.ENOENT) && filepath.Base(file) == state.LockName {
		// The directory may have been removed since we looked, or replaced by a job's file.
		if current, lookupErr := lockFileOf(path); lookupErr == nil && current != file {
			return o.acquireLockFile(current)
		}
	}
	return h, err
}

func (o *options) acquireLockFile(path string) (acquiredLock, error) {
	if !o.isAdoption() {
		if err := checkKeyName(path); err != nil {
			return acquiredLock{}, err
		}
	}
	o.warnOfUnescapedKey(path)
	stop := o.reportHolders(path, func() string {
		if blockers := describeBlockers(path); blockers != "" {
			return fmt.Sprintf("%v, %s", o.requestedMode(), blockers)
		}
		return ""
	})
	fd, granted, err := o.openAndLock(path)
	stop()
	if err != nil {
		return acquiredLock{}, err
	}

	l, err := client.Inherited(fd)
	if err != nil {
		unix.Close(fd)
		return acquiredLock{}, exit.Of("run", path, err)
	}
	h := acquiredLock{fd: fd, path: path, mode: queue.Mode(granted.Mode), token: granted.Token, events: l}
	if o.verbose {
		output.Linef(os.Stderr, "lockfs: run %s: %v after %.6f seconds", path, h.mode, time.Since(commandStart).Seconds())
	}
	return h, nil
}

// lockFileOf returns the absolute path of the lock file for path.
func lockFileOf(path string) (string, error) {
	abs, err := pathInMount(path)
	if err != nil {
		return "", err
	}
	file, err := lockfile.Of(resolveKey(abs))
	if err != nil {
		if _, _, err := control.Find("run", abs); err != nil { // its error includes advice
			return "", err
		}
		return "", exit.Of("run", path, err)
	}
	return file, nil
}

// openAndLock opens the file and requests the lock as the command line specifies. It starts over if
// another process removes the file after it is opened but before it is locked.
func (o *options) openAndLock(path string) (int, ioc.Request, error) {
	for {
		fd, granted, err := o.openAndLockOnce(path)
		if !errors.Is(err, unix.ESTALE) {
			return fd, granted, err
		}
	}
}

// openAndLockOnce opens the file without locking it, and then requests the lock.
//
// The file is normally opened read-only. A user who has only write permission can still lock it in
// CW, PW or EX, through the alias path@MODE. In a mount view without aliases, such as posix, that
// user opens the file for writing instead, which takes no lock there.
func (o *options) openAndLockOnce(path string) (int, ioc.Request, error) {
	ctx, endRequest := context.WithCancel(context.Background())
	defer endRequest()
	open := func(path string, flags int) (int, error) { return openUnlessShuttingDown(ctx, path, flags) }
	if o.isAdoption() {
		open = lockfile.OpenExisting
	}
	fd, err := o.openWithTimeout(func() (int, error) { return open(path, 0) })
	hasNothingToAdopt := o.isAdoption() && errors.Is(err, unix.ENOENT)
	if hasNothingToAdopt || errors.Is(err, errNoResponse) || errors.Is(err, unix.ENOLCK) {
		return 0, ioc.Request{}, o.requestError(path, err)
	}

	if isRefusedOpen(err) && (o.requestedMode().Writes() || o.requestedMode() == queue.CW) {
		if alias := path + "@" + strings.ToLower(o.requestedMode().String()); control.IsAlias(alias) {
			return o.openAlias(path, alias)
		}
		fd, err = unix.Open(path, unix.O_WRONLY|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	}
	if err != nil {
		return 0, ioc.Request{}, fileError(path, err)
	}

	info, err := ioc.InfoOf(fd)
	if err != nil {
		unix.Close(fd)
		return 0, ioc.Request{}, exit.Of("run", path, err)
	}
	if err := o.checkGrace(fd, path); err != nil { // a standby must not learn this only at a failover
		unix.Close(fd)
		return 0, ioc.Request{}, err
	}
	granted, err := o.requestLock(fd, info) // in the dlmfs view, this converts the open's lock
	if err != nil {
		unix.Close(fd)
		return 0, ioc.Request{}, o.requestError(path, err)
	}
	return fd, granted, nil
}

// errShuttingDown stands for the daemon's answer to a lock request during its shutdown.
var errShuttingDown = fmt.Errorf("%w", unix.ENOLCK)

// openUnlessShuttingDown is like lockfile.OpenKey, but does not create a file whose lock the daemon
// would refuse. The daemon cannot prevent that itself, because this open requests no lock.
func openUnlessShuttingDown(ctx context.Context, path string, flags int) (int, error) {
	fd, err := lockfile.OpenExisting(path, flags)
	if !errors.Is(err, unix.ENOENT) {
		return fd, err
	}
	if hostState(path) == stateShuttingDown && unix.Access(filepath.Dir(path), unix.W_OK) == nil {
		return -1, errShuttingDown
	}
	return lockfile.OpenKey(ctx, path, flags)
}

// requestLock requests, converts or adopts the lock on fd, and waits until it is granted.
func (o *options) requestLock(fd int, info ioc.Info) (ioc.Request, error) {
	// In `lockfs run -n 9 9>FILE`, the open may have waited for a holder. flock(2) then fails.
	isLockedByOpen := info.View == ioc.ViewLock && info.State == ioc.Held && queue.Mode(info.Mode) == queue.PW
	if isLockedByOpen && o.waitFlags.NoWait && o.suitsFlock(fd) {
		return o.lockByFlock(fd, info)
	}

	act := ioc.Lock
	if hasLock(info) {
		act = ioc.Convert
	} else if o.isAdoption() {
		act = o.owner.adopt
	}
	granted, err := WithSoleReleaser(fd, cancellable(&o.cancellation, func() (ioc.Request, error) { return act(fd, o.lockRequest()) }))
	if errors.Is(err, unix.EACCES) && info.View == ioc.ViewPosix && o.suitsFlock(fd) {
		return o.lockByFlock(fd, info)
	}
	return granted, err
}

func hasLock(info ioc.Info) bool { return info.State == ioc.Held || info.State == ioc.Converting }

// openAlias locks the file at path by opening name, an alias of the form PATH@MODE. It fails if the
// options include a TTL, a hold's owner or a request flag that an alias cannot express.
func (o *options) openAlias(path, name string) (int, ioc.Request, error) {
	if o.isAdoption() && o.owner.name != "" {
		return 0, ioc.Request{}, holdError(path, unix.EACCES)
	}
	if o.request.Bits()&^(ioc.Persistent|ioc.Adopt) != 0 || o.ttl != 0 {
		return 0, ioc.Request{}, &exit.Error{Op: "run", Path: path, What: "--ttl and request flags need read permission",
			Do: "omit them, or ask the owner for read permission", Code: exit.NoInput, Err: unix.EACCES}
	}

	if o.isAdoption() {
		name += ",adopt"
	}
	if o.isPersistent() || o.releasesOnSuccess {
		name += ",persistent"
	} else if !o.isAdoption() {
		name += ",notice" // see announceListener
	}
	flags := unix.O_RDONLY | unix.O_NOCTTY | unix.O_CLOEXEC
	switch {
	case o.waitFlags.NoWait:
		flags |= unix.O_NONBLOCK
	case o.waitFlags.Limit > 0:
		name += ",wait=" + o.waitFlags.remaining().Round(time.Microsecond).String()
	}

	fd, err := WithSignalsBlocked(cancellable(&o.cancellation, func() (int, error) { return unix.Open(name, flags, 0) }))
	if err != nil {
		if isBusy(err) || o.isAdoption() || errors.Is(err, errCancelled) || errors.Is(err, unix.EOPNOTSUPP) {
			return 0, ioc.Request{}, o.requestError(path, err)
		}
		return 0, ioc.Request{}, openError(path, err)
	}

	granted := ioc.Request{Mode: uint32(o.requestedMode())}
	if t, err := ioc.TokenOf(fd); err == nil {
		granted.Token = t.Token
	}
	return fd, granted, nil
}

// isFileError reports whether err is a failure to open or create the lock file.
func isFileError(err error) bool {
	var e *fs.PathError
	return errors.As(err, &e) && (e.Op == "open" || e.Op == "create")
}

// isRefusedOpen reports whether err means that the lock file exists but this user may not read it.
func isRefusedOpen(err error) bool {
	var e *fs.PathError
	return errors.As(err, &e) && e.Op == "open" && errors.Is(e, unix.EACCES)
}

// isRefusedCreate reports whether err means that this user may not create the missing lock file.
func isRefusedCreate(err error) bool {
	var e *fs.PathError
	if !errors.As(err, &e) || e.Op != "create" {
		return false
	}
	return errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) || errors.Is(err, unix.EROFS)
}

// fileError returns the error for a lock file that cannot be opened or created.
func fileError(path string, err error) error {
	if isRefusedCreate(err) {
		return &exit.Error{Op: "run", Path: path, What: "it does not exist, and this user may not create it",
			Do: "ask a user with write permission for its directory to create it, and to give you access", Code: exit.NoCreate, Err: err}
	}
	if errors.Is(err, unix.EINVAL) && strings.Contains(filepath.Base(path), "@") {
		return &exit.Error{Op: "run", Path: path, What: "a new file cannot have a name that looks like an alias",
			Do: "omit the suffix, and pass the mode with -m", Code: exit.NoInput, Err: err}
	}
	if name := filepath.Base(path); errors.Is(err, unix.EINVAL) && keyname.IsUnescaped(name) { // we cannot read the directory's set-up
		return &exit.Error{Op: "run", Path: path, What: "a new file cannot have this name",
			Do: "if it is an application's key, use the name of its file, " + keyname.Of(name), Code: exit.NoInput, Err: err}
	}
	return openError(path, err)
}

// openError returns the error for a failed open, with the exit code that flock(1) would use.
func openError(path string, err error) error {
	e := &exit.Error{Op: "run", Path: path, Err: err, Code: exit.NoInput}
	switch {
	case errors.Is(err, unix.ENOMEM), errors.Is(err, unix.EMFILE), errors.Is(err, unix.ENFILE):
		e.Code = exit.OS
	case errors.Is(err, unix.EROFS), errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		e.Code = exit.NoCreate
	case isDaemonDown(err):
		e.Code = exit.Unavailable
	case errors.Is(err, unix.EIO):
		e.What = describeNoContact(path) // if empty, the default message is used
	}
	return e
}

// lockDescriptor implements `lockfs run FD`: it locks, converts or unlocks an inherited descriptor,
// like flock(1).
func (o *options) lockDescriptor(arg string) error {
	fd, info, err := control.Descriptor("run", arg)
	if err != nil {
		return err
	}
	if err := o.checkUnsupervisedDescriptor(fd); err != nil {
		return err
	}
	switch {
	case o.byteRange.isWanted && isDirectory(fd):
		return noBytesError(exit.FD(fd))
	case o.byteRange.isWanted:
		return o.lockRange(fd, exit.FD(fd))
	case o.unlock:
		if err := unlockDescriptor(fd); err != nil {
			return exit.Of("run", exit.FD(fd), err)
		}
		return nil
	case o.isAdoption() && hasLock(info):
		return exit.Usagef("run", "--adopt needs a descriptor without a lock, as from exec %d<FILE", fd)
	}
	if _, err := o.requestLock(fd, info); err != nil {
		if errors.Is(err, unix.EINVAL) {
			if misnamed := checkKeyName("/proc/self/fd/" + strconv.Itoa(fd)); misnamed != nil {
				return misnamed
			}
		}
		return o.requestError(exit.FD(fd), err)
	}
	return nil
}

// unlockDescriptor releases the lock on fd, like flock -u. For a directory it uses ioctls, because
// the kernel does not forward flock(2) on directories to the daemon.
func unlockDescriptor(fd int) error {
	if !isDirectory(fd) {
		return unix.Flock(fd, unix.LOCK_UN)
	}
	_, err := WithSignalsBlocked(func() (any, error) {
		// EINVAL means that fd holds no lock.
		if err := ioc.EndPersistence(fd); err != nil && !errors.Is(err, unix.EINVAL) {
			return nil, err
		}
		return nil, ioc.Release(fd)
	})
	return err
}
