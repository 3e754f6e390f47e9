package client

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// A slotDirectory implements [Slots] on a real mount, with the algorithm of [LockSlot].
type slotDirectory struct {
	files *keyDirectory
	// inheritsNoSlots saves each request a look at all of the process's descriptors.
	inheritsNoSlots atomic.Bool
	recent          recentSlots
}

// OpenSlots returns a semaphore with n slots in dir. The first caller creates the directory and
// sets its number of slots. If n differs from that number, the lower one applies, and a warning goes
// to log/slog. The mount is checked as in [OpenLocks], and the result does not need to be closed.
func OpenSlots(dir string, n int, o SlotsOptions) (*Slots, error) {
	if err := validateSlotCount(n); err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	d, err := openDirectory(dir, LocksOptions{Lazy: o.Lazy}, n)
	if err != nil {
		return nil, err
	}
	return &Slots{files: newLocks(d.path, d), source: &slotDirectory{files: d}}, nil
}

// warnedDirectories has the paths that setUpSlots has warned of.
var warnedDirectories sync.Map

func (d *keyDirectory) setUpSlots() error {
	_, err := openSemaphore(d.path, d.slots)
	count, hasOtherCount := errors.AsType[*SlotCountError](err)
	if !hasOtherCount {
		return withoutPath(err)
	}
	if _, hasWarned := warnedDirectories.LoadOrStore(d.path, true); !hasWarned {
		slog.Warn("lockfs: the semaphore has another number of slots, so the lower one applies; "+
			"change the program, or the attribute user.lockfs.slots", "directory", d.path, "stored", count.Actual, "requested", d.slots)
	}
	return nil
}

// lockSlot implements slotSource.
func (d *slotDirectory) lockSlot(ctx context.Context, o LockOptions) (heldKey, error) {
	flags := flagsOf(o)
	terms := slotTerms{
		flags:      flags & ioc.NoQueue,
		queueFlags: flags & ioc.NoDlckWt,
		heldFlags:  flags & ioc.IvClose,
		ttl:        min(o.TTL, ioc.MaxTime),
		maxSlots:   d.files.slots,
		recent:     &d.recent,
		isLikeKey:  o.DetectDeadlocks && d.files.slots == 1,
	}
	limit := time.Duration(d.files.slots) * answerLimit(flags) // a try-lock may try every slot
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // an overdue try-lock must stop

	member := tasks.joinForSlots(ctx, d.files.path)
	terms.task = member.taskNumber()
	l, err := lockOnChannel(ctx, member, o, func(ctx context.Context) (*channelLock, error) {
		check := func() (any, error) { return nil, d.check(ctx) }
		if _, err := callUnlessFrozen(ctx, answerLimit(flags), check, ignore); err != nil {
			return nil, err
		}
		return callUnlessFrozen(ctx, limit, func() (*channelLock, error) { return d.await(ctx, terms) }, (*channelLock).Unlock)
	})
	if err != nil {
		return nil, err
	}
	return l, nil
}

// listSlots implements slotSource.
func (d *slotDirectory) listSlots(ctx context.Context) ([]int, error) {
	return callUnlessFrozen(ctx, maxAnswerTime, func() ([]int, error) {
		entries, err := os.ReadDir(d.files.path)
		if isMissing(err) {
			return nil, nil
		}
		slots := withoutOtherLocks(d.files.path, 0, slotsAmong(entries, os.DirEntry.Name))
		return slots, explainErrno(withoutPath(err), connectionErrors)
	}, ignore)
}

// check sets up the directory, unless it is still there with the right number of slots.
func (d *slotDirectory) check(ctx context.Context) error {
	endTurn, err := d.files.takeTurn(ctx)
	if err != nil {
		return err
	}
	defer endTurn()

	if n, err := slotCount(d.files.path); err == nil && n == d.files.slots && d.files.isPrepared.Load() {
		return nil
	}
	return d.files.explain(d.files.prepare())
}

func (d *slotDirectory) await(ctx context.Context, terms slotTerms) (*channelLock, error) {
	if !d.inheritsNoSlots.Load() {
		terms.inherited = inheritedSlots(d.files.path)
		d.inheritsNoSlots.Store(len(terms.inherited) == 0)
	}
	requester := &channelRequester{dir: d.files, wantsNotice: wantsNotice(0, terms.ttl)}
	defer requester.awaitReleases()
	terms.requester = requester

	slot, err := awaitSlot(ctx, d.files.path, terms)
	if errors.Is(err, unix.EAGAIN) && !d.files.hasLease() { // it has expired during the try-lock
		err = unix.EIO
	}
	if err != nil {
		return nil, explainRefusal(err, d.files.path, keyErrors)
	}
	d.recent.add(slot.number)
	l := slot.request.(channelSlotRequest).lock
	l.slot = slot.number
	return l, nil
}
