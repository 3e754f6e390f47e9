package run

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/exit"
	"github.com/lockfs/lockfs/cmd/output"
	locks "github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// acquireSlot takes one slot of a directory, which it creates if needed. With -n it does not queue, and fails if it has found every slot busy.
func (o *options) acquireSlot(dir string) (heldLock, error) {
	dir, err := pathInMount(dir)
	if err != nil {
		return heldLock{}, err
	}
	ctx := context.Background()
	if o.waiting.Limit > 0 {
		limited, cancel := context.WithTimeout(ctx, o.waiting.Limit)
		defer cancel()
		ctx = limited
	}
	began := time.Now()
	stop := o.reportHolders(dir, func() string { return fmt.Sprintf("one of %d slots, %s", o.slots, describeSlotHolders(dir)) })
	l, err := locks.LockSlot(ctx, dir, o.slots, o.lockRequest().Flags)
	stop()
	if err != nil {
		return heldLock{}, o.slotError(dir, err)
	}
	if o.ttl > 0 {
		r := ioc.Request{Mode: uint32(queue.EX), Flags: o.request.Bits() &^ ioc.HeadQue, TTL: o.ttl}
		if _, err := WithSignalsBlocked(func() (ioc.Request, error) { return ioc.Convert(l.FD(), r) }); err != nil {
			return heldLock{}, exit.Of("run", dir, err)
		}
	}
	if o.verbose {
		output.Linef(os.Stderr, "lockfs: run %s: slot %d of %d after %.6f seconds", dir, l.Slot(), o.slots, time.Since(began).Seconds())
	}
	return heldLock{fd: l.FD(), path: l.Path(), mode: queue.EX, token: l.Token(), slot: l.Slot(), events: l}, nil
}

// slotError returns the error for a slot that was not granted.
func (o *options) slotError(dir string, err error) error {
	count := new(locks.SlotCountError)
	switch {
	case errors.As(err, &count):
		return &exit.Error{Op: "run", Path: dir, What: count.Error(), Code: exit.Usage,
			Do: fmt.Sprintf("give --slots %d, or ask its owner to change it: setfattr -n %s -v %d %s", count.Actual, state.XattrSlots, o.slots, dir)}
	case errors.Is(err, locks.ErrSlotsNotSet):
		return &exit.Error{Op: "run", Path: dir, What: "the number of slots is not set", Code: exit.Refused, Err: err,
			Do: fmt.Sprintf("its owner or root can set it: setfattr -n %s -v %d %s", state.XattrSlots, o.slots, dir)}
	case errors.Is(err, locks.ErrView):
		return exit.Usagef("run", "--slots needs a mount with the view lock or posix; %s is in a mount with the view dlmfs", dir)
	case errors.Is(err, context.DeadlineExceeded):
		return o.waiting.Error("run", dir, unix.ETIMEDOUT)
	case isFileError(err):
		return fileError(dir, err)
	}
	return o.waiting.Error("run", dir, err)
}
