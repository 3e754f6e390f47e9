package run

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

func (o *options) isPersistent() bool { return o.request.Bits()&ioc.Persistent != 0 }

func (o *options) isAdoption() bool { return o.request.Bits()&ioc.Adopt != 0 }

// checkPersistence rejects flags that conflict with --persistent and --adopt.
func (o *options) checkPersistence() error {
	persistsOrAdopts := o.isPersistent() || o.isAdoption()
	switch {
	case o.isPersistent() && o.ttl != 0:
		return exit.Usagef("run", "a persistent lock has no time to live: omit --ttl or --persistent")
	case persistsOrAdopts && (o.reentrant || o.unlock):
		return exit.Usagef("run", "--persistent and --adopt cannot be combined with --reentrant or -u")
	case o.isAdoption() && (o.waitFlags.Limit > 0 || o.request.Bits()&(ioc.AltPR|ioc.AltCW) != 0):
		return exit.Usagef("run", "--adopt takes one mode and never waits: omit -w, --altpr and --altcw")
	case o.isAdoption() && o.slots == 0:
		return o.owner.check("run")
	case o.owner.hasFlag && o.owner.name != "":
		return exit.Usagef("run", "only a hold has an owner, so --owner needs --adopt and cannot be combined with --slots")
	}
	return nil
}

// checkAdoption sets o.releasesOnSuccess, and rejects the flags that conflict with it.
func (o *options) checkAdoption(hasCommand bool) error {
	o.releasesOnSuccess = o.isAdoption() && !o.isPersistent() && hasCommand
	switch {
	case o.releasesOnSuccess && o.ttl != 0:
		return exit.Usagef("run", "an adopted lock stays until CMD succeeds, so it has no time to live: omit --ttl, and run CMD under timeout(1)")
	case o.releasesOnSuccess && o.noFork:
		return exit.Usagef("run", "--no-fork leaves no process to release an adopted lock when CMD succeeds: omit it, or add --persistent")
	}
	return nil
}

// requestError returns the error for a request or adoption that was not granted.
func (o *options) requestError(path string, err error) error {
	e := exit.Of("run", path, err)
	switch {
	case errors.Is(err, errCancelled), o.isQuietIfBusy && isBusy(err):
		return err
	case o.isAdoption() && errors.Is(err, unix.EIO):
		return holdError(path, err)
	case o.isAdoption() && isNoHold(err):
		return o.owner.nothingToAdopt(path, err)
	case o.isAdoption() && isBusy(err) && o.waitFlags.ConflictCode == exit.Busy:
		if o.owner.name != "" {
			e.What = fmt.Sprintf("your hold is not in %v, or another process is using it", o.requestedMode())
			e.Do = "see lockfs ls"
		} else {
			e.What = fmt.Sprintf("no orphan lock in %v can be adopted now", o.requestedMode())
			e.Do = "pass -m with the mode that lockfs ls shows, or try again if its host has just failed"
		}
	case o.isAdoption() && errors.Is(err, unix.EACCES):
		e.What = "no permission to adopt the lock"
		e.Do = "ask the user that left it, or the owner of the file"
	case o.isPersistent() && errors.Is(err, unix.EACCES):
		e.What = "no permission"
		e.Do = cmp.Or(permissionAdvice(path), "a persistent lock needs write permission, in every mode")
	case errors.Is(err, unix.EACCES) && o.requestedMode() == queue.PR && control.IsLockFile(path):
		e.Do = cmp.Or(permissionAdvice(path), "a shared lock on a directory keeps all writers out, so it needs write permission")
	default:
		return o.waitFlags.Error(o.commandName, path, err)
	}
	return e
}

// undoPersistence reverts the effect of --persistent when the command fails to start. Once the
// descriptor is closed, a new lock is released, and an adopted one becomes an orphan again.
func (o *options) undoPersistence(h acquiredLock) {
	isAdopted := o.isAdoption() || h.events.IsAdopted()
	if isAdopted || !o.isPersistent() {
		return
	}
	if err := endPersistence(h.fd); err != nil {
		output.Linef(os.Stderr, "lockfs: run %s: cannot leave the lock as it was: %v; see lockfs ls", h.path, err)
	}
}

// releaseAdoptedLock turns h into an ordinary lock after its command has succeeded, so that it ends
// with its last descriptor.
func releaseAdoptedLock(h acquiredLock, program string) error {
	err := endPersistence(h.fd)
	if err == nil || errors.Is(err, unix.EINVAL) { // EINVAL: the command has released it
		return nil
	}
	return &exit.Error{Op: "run", Path: h.path, Code: exit.Lost, Err: err,
		What: program + " has succeeded, but the release of the lock was not confirmed",
		Do:   "if lockfs ls still shows it, adopt it again"}
}

func endPersistence(fd int) error {
	_, err := WithSignalsBlocked(func() (any, error) { return nil, ioc.EndPersistence(fd) })
	return err
}
