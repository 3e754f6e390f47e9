package client

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// A directory is a semaphore with N slots. A lock in EX on the file DIR/k is slot k. A process that
// waits for a slot first waits for EX on DIR/.queue. Only the first process in that queue requests
// slots. It requests more and more of them, until it waits for all at once. It keeps the first slot
// that is granted, withdraws the other requests and leaves the queue.
//
//	LockSlot ──► DIR/.queue EX ──► DIR/1 … DIR/N EX, asynchronous ──► one is granted:
//	             first come,       ignored by the search for          release DIR/.queue and
//	             first served      deadlocks: any slot will do        withdraw the others
//
// So a free slot wakes one waiter only, and N slots with W waiters cost N+W requests, not N·W. A
// try cannot overtake the queue, because the first in the queue already waits for each slot. When a
// process dies, its descriptors are closed, which releases its locks and withdraws its requests. A
// process that is only stopped (SIGSTOP) blocks the others for a short time: its place at the head
// of the queue, and a slot that it is granted meanwhile, have a time to live. The limit of N does
// not depend on the queue; the locks of the slots enforce it.

const (
	queueName  = ".queue"            // lock file for the queue of a semaphore
	slotsXattr = "user.lockfs.slots" // attribute of the directory with the number of its slots
	flagsEX    = ioc.Expedite | ioc.AltPR | ioc.AltCW
)

// LockSlot waits for one of the n slots of a directory, so that at most n processes work at a time
// on all hosts together. It does the same as `lockfs run --slots`, and both may use the same
// directory. The lock is on the file named after the number of the slot.
//
// The first caller creates the directory and sets its number of slots; a call with another number
// gets a SlotCountError. A call that is already waiting follows a change of the number. Waits are
// served first come, first served. If ctx ends first, nothing is left behind.
//
// With ioc.Persistent the slot stays with this host through a reboot. A host has one such slot in a
// directory: if it has left one, LockSlot returns that one at once, and while another process of
// the host has it, LockSlot waits. With ioc.Adopt, LockSlot takes only the slot that this host has
// left and never waits; the error matches ErrNoOrphanLock if there is none. Unlock releases the
// slot in both cases.
func LockSlot(ctx context.Context, dir string, n int, flags ...ioc.Flags) (*HeldLock, error) {
	if n < 1 || n > MaxSlots || joinFlags(flags)&flagsEX != 0 {
		return nil, pathError("lock slot", dir, fmt.Errorf("%w: 1 to %d slots, always in EX", unix.EINVAL, MaxSlots), nil)
	}
	if err := ctx.Err(); err != nil {
		return nil, pathError("lock slot", dir, err, nil)
	}
	name, all := dir, joinFlags(flags)
	dir, err := awaitQuorum(ctx, all, func() (string, error) {
		return callUnlessCanceled(ctx, func() (string, error) { return openSemaphore(name, n) }, func(string) {})
	})
	if err != nil {
		return nil, pathError("lock slot", name, err, connectionErrors)
	}
	l, err := awaitQuorum(ctx, all, func() (l *HeldLock, err error) {
		switch {
		case all&ioc.Adopt != 0:
			l, _, err = adoptOwnSlot(dir, all)
		case all&ioc.Persistent != 0:
			l, err = lockPersistentSlot(ctx, dir, all)
		default:
			l, err = lockSlot(ctx, dir, all)
		}
		return l, err
	})
	return l, pathError("lock slot", dir, err, requestErrors)
}

// lockSlot queues for a slot. If the number of slots changes, it starts the search again without
// giving up its place in the queue.
func lockSlot(ctx context.Context, dir string, flags ioc.Flags) (*HeldLock, error) {
	inherited := inheritedSlots(dir)
	var place *queuePlace
	for {
		n, err := slotCount(dir)
		if err != nil {
			return nil, err
		}
		// waiting for a slot that the parent process holds would never end
		order := withoutSlots(slotOrder(dir, n), inherited)
		if len(order) == 0 && flags&ioc.NoQueue == 0 {
			return nil, unix.EDEADLK
		}
		if place == nil && flags&ioc.NoQueue == 0 {
			if place, err = awaitQueueHead(ctx, filepath.Join(dir, queueName), flags); err != nil {
				return nil, err
			}
			defer release(place.fd)
			continue // the number may have changed during the wait
		}
		s := slotSearch{dir: dir, size: n, flags: flags, task: taskOf(ctx), place: place, pending: map[int]*slotRequest{}, results: make(chan slotResult, n)}
		s.freeSlots = withoutSlots(order, heldSlots(dir))
		s.busySlots = withoutSlots(order, s.freeSlots)
		l, err := s.run(ctx)
		s.withdraw()
		if !errors.Is(err, errResized) {
			return l, err
		}
	}
}

// openSemaphore finds or creates the directory with the requested number of slots, and returns its
// absolute path.
func openSemaphore(dir string, n int) (string, error) {
	dir, err := lockfile.Abs(dir)
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		if err := lockfile.CheckCreation(dir); err != nil {
			return "", err
		}
		if err := unix.Mkdir(dir, 0o777); err != nil && !errors.Is(err, unix.EEXIST) {
			return "", pathError("create", dir, err, nil)
		}
	}
	if err := lockfile.CheckMounted(dir); err != nil {
		return "", pathError("open", dir, err, nil)
	}
	for {
		actual, err := slotCount(dir)
		if err == nil && actual != n {
			err = pathError("lock slot", dir, &SlotCountError{Requested: n, Actual: actual}, nil)
		}
		if !errors.Is(err, unix.ENODATA) {
			return dir, err
		}
		err = unix.Setxattr(dir, slotsXattr, []byte(strconv.Itoa(n)), unix.XATTR_CREATE)
		switch {
		case errors.Is(err, unix.EEXIST): // another process has just set it
		case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES):
			return "", pathError("open", dir, fmt.Errorf("%w (%w)", ErrSlotsNotSet, err), nil)
		case errors.Is(err, unix.EINVAL):
			return "", pathError("open", dir, unix.ENOTDIR, nil) // only a directory has slots
		case err != nil:
			return "", pathError("open", dir, err, nil)
		}
	}
}

// slotCount returns the number of slots of a directory. The error is ENODATA if it is not set.
func slotCount(dir string) (int, error) {
	var b [16]byte
	size, err := retryInterrupted(func() (int, error) { return unix.Getxattr(dir, slotsXattr, b[:]) })
	if err != nil {
		return 0, pathError("open", dir, err, nil)
	}
	return strconv.Atoi(string(b[:size]))
}

// slotOrder returns the slots in the order in which to request them. Each host begins with a
// different slot, which it probably still has in its cache.
func slotOrder(dir string, n int) []int {
	sum := fnv.New32a()
	host, _ := os.Hostname()
	fmt.Fprint(sum, host, dir)
	order := make([]int, n)
	for i := range order {
		order[i] = int((uint64(sum.Sum32())+uint64(i))%uint64(n)) + 1
	}
	return order
}

// withoutSlots returns order without some of the slots.
func withoutSlots(order, some []int) []int {
	sorted := slices.Sorted(slices.Values(some))
	return slices.DeleteFunc(slices.Clone(order), func(slot int) bool {
		_, isAmong := slices.BinarySearch(sorted, slot)
		return isAmong
	})
}

// inheritedSlots returns the slots of a directory that this process holds through inherited
// descriptors: those of `lockfs run`, which started it. Only inherited descriptors stay open in the
// next program; those of this package do not.
func inheritedSlots(dir string) (slots []int) {
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real
	}
	fds, _ := os.ReadDir("/proc/self/fd")
	for _, entry := range fds {
		name, err := os.Readlink("/proc/self/fd/" + entry.Name())
		if err != nil || filepath.Dir(name) != dir {
			continue
		}
		slot, err := strconv.Atoi(filepath.Base(name))
		if err != nil {
			continue
		}
		fd, _ := strconv.Atoi(entry.Name())
		if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); err != nil || flags&unix.FD_CLOEXEC != 0 {
			continue
		}
		if info, err := ioc.InfoOf(fd); err == nil && info.State == ioc.Held {
			slots = append(slots, slot)
		}
	}
	return slots
}

// heldSlots returns the slots of a directory that are held on any host, as far as this host knows.
// It returns none if the listings cannot be reached.
func heldSlots(dir string) (taken []int) {
	tree, err := lockfile.Locate(dir)
	if err != nil {
		return nil
	}
	entries, _ := os.ReadDir(tree.ControlPath("held", tree.Path))
	for _, entry := range entries {
		if slot, err := strconv.Atoi(entry.Name()); err == nil {
			taken = append(taken, slot)
		}
	}
	return taken
}
