package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// acquireSlot takes one of a directory's slots for `lockfs run --slots`, creating the directory if
// necessary. If -n was passed and every slot is busy, it fails instead of waiting.
func (o *options) acquireSlot(dir string) (acquiredLock, error) {
	dir, err := pathInMount(dir)
	if err != nil {
		return acquiredLock{}, err
	}

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if o.waitFlags.NoWait {
		// Trying many slots may legitimately take longer than one try-lock if their last holders
		// are unresponsive. So give up only if this host has lost contact with its cluster.
		defer time.AfterFunc(tryLockTimeout, func() {
			if _, err := callWithTimeout(mountQueryTimeout, func() (int, error) { return unix.Getxattr(dir, state.XattrSlots, nil) }); err != nil || describeNoContact(dir) != "" {
				cancel()
			}
		}).Stop()
	} else if o.waitFlags.Limit > 0 {
		// With a deadline, the request can pass a stalled queue in time.
		limited, stopTimer := context.WithTimeout(ctx, o.waitFlags.remaining())
		defer stopTimer()
		ctx = limited
	}

	stop := o.reportHolders(dir, func() string {
		return fmt.Sprintf("one of %d slots, %s", o.currentSlots(dir), describeSlotHolders(dir))
	})
	ctx, stopWatching := o.withCancellation(ctx)
	l, err := client.LockSlot(ctx, dir, o.slots, o.lockRequest().Flags)
	stopWatching()
	stop()
	if err != nil {
		return acquiredLock{}, o.slotError(dir, err)
	}

	// Whether the next holder waits for the command is up to its supervisor, if it gets one.
	_, _ = lease.Read(l.FD(), ioc.NoGrace) // on error, a revocation only takes longer
	if o.ttl > 0 {
		r := ioc.Request{Mode: uint32(queue.EX), Flags: o.request.Bits() &^ (ioc.HeadQue | ioc.Adopt), TTL: o.ttl}
		if _, err := WithSignalsBlocked(func() (ioc.Request, error) { return ioc.Convert(l.FD(), r) }); err != nil {
			l.Unlock()
			return acquiredLock{}, exit.Of("run", dir, err)
		}
	}
	if o.verbose {
		output.Linef(os.Stderr, "lockfs: run %s: slot %d of %d after %.6f seconds", dir, l.Slot(), o.currentSlots(dir), time.Since(commandStart).Seconds())
	}
	return acquiredLock{fd: l.FD(), path: l.Path(), mode: queue.EX, token: l.Token(), slot: l.Slot(), events: l}, nil
}

// currentSlots returns a directory's current number of slots, which may change while `lockfs run`
// is waiting.
func (o *options) currentSlots(dir string) int {
	var text [16]byte
	size, _ := unix.Getxattr(dir, state.XattrSlots, text[:])
	n, _ := strconv.Atoi(string(text[:max(size, 0)]))
	return cmp.Or(n, o.slots)
}

// slotError returns the error for a slot that was not granted.
func (o *options) slotError(dir string, err error) error {
	count := new(client.SlotCountError)
	switch {
	case o.isCancelled():
		return errCancelled
	case errors.Is(err, client.ErrNoOrphanLock):
		return &exit.Error{Op: "run", Path: dir, What: "this host has no persistent slot to adopt", Code: exit.NoInput, Err: err,
			Do: "omit --adopt to take a new one"}
	case o.isAdoption() && isBusy(err) && o.waitFlags.ConflictCode == exit.Busy:
		return &exit.Error{Op: "run", Path: dir, What: "the slot of this host is still in use, or in its lock delay", Code: exit.Busy, Err: err,
			Do: "see lockfs why, and try again"}
	case errors.As(err, &count):
		return &exit.Error{Op: "run", Path: dir, What: count.Error(), Code: exit.Usage,
			Do: fmt.Sprintf("pass --slots %d, or ask its owner to change it: setfattr -n %s -v %d %s", count.Actual, state.XattrSlots, o.slots, dir)}
	case errors.Is(err, client.ErrSlotsNotSet):
		return &exit.Error{Op: "run", Path: dir, What: "the number of slots is not set", Code: exit.Refused, Err: err,
			Do: fmt.Sprintf("its owner or root can set it: setfattr -n %s -v %d %s", state.XattrSlots, o.slots, dir)}
	case errors.Is(err, client.ErrView):
		return exit.Usagef("run", "--slots needs a mount with the lock or posix view; %s is in a mount with the dlmfs view", dir)
	case errors.Is(err, context.Canceled) && o.waitFlags.NoWait:
		return o.waitFlags.Error("run", dir, errNoResponse)
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return o.waitFlags.Error("run", dir, unix.ETIMEDOUT)
	case o.isAdoption() && isFileError(err) && !errors.Is(err, unix.ENOENT):
		// fileError's exit code would wrongly suggest that this host has no slot.
		return exit.Of("run", dir, err)
	case isFileError(err):
		return fileError(dir, err)
	}
	return o.waitFlags.Error("run", dir, err)
}
