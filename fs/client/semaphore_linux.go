package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// A semaphore with N slots is a directory, and slot k is an EX lock on the file DIR/k. A process
// that wants a slot first waits for EX on DIR/.queue, so only the head of that queue requests
// slots. It requests more and more of them, until it is waiting for every slot. It keeps the first
// slot that is granted, withdraws the other requests and leaves the queue.
//
//	LockSlot ──► DIR/.queue EX ──► DIR/1 … DIR/N EX, asynchronous ──► one is granted:
//	             an ordinary       exempt from deadlock detection,    release DIR/.queue and
//	             lock queue        because any slot will do           withdraw the others
//
// A free slot therefore wakes only one waiter, and N slots with W waiters cost N+W requests rather
// than N·W. A try-lock cannot jump the queue, because the head is already waiting for every slot.
// When a process dies, the daemon releases its locks and withdraws its requests. A process that is
// merely stopped (SIGSTOP) blocks the others only briefly, because its place at the head of the
// queue, and any slot granted to it meanwhile, have a TTL. If the queue stands still for a second
// although a slot is free, any waiter may take that slot; see slotLookout.
// The limit of N does not depend on the queue; the slots' own locks enforce it. After N is lowered,
// the holders of the removed slots count until they finish; see usableSlots.

const (
	slotsXattr = "user.lockfs.slots" // the directory's number of slots
	flagsEX    = ioc.Expedite | ioc.AltPR | ioc.AltCW
)

// LockSlot waits for one of the n slots in a directory, so that at most n processes across all
// hosts work at a time. It uses the same slots as `lockfs run --slots`. The returned lock is on the
// file named after the slot number.
//
// The first caller creates the directory and sets its number of slots; a call with a different n
// gets a [SlotCountError]. A call that is already waiting adapts if the number is changed. Waiters
// on all hosts are served in order of arrival. If ctx is done first, the request leaves nothing
// behind.
//
// With ioc.Persistent, the lock survives a reboot. A host can have only one persistent lock in the
// directory. If it already has one, LockSlot adopts that lock, after waiting for any local process
// that is still using it.
//
// With ioc.Adopt, LockSlot only adopts this host's orphan lock and never waits; the error matches
// ErrNoOrphanLock if there is none. Unlock releases the slot even if it was taken with
// ioc.Persistent or ioc.Adopt.
func LockSlot(ctx context.Context, dir string, n int, flags ...ioc.Flags) (*HeldLock, error) {
	if n < 1 || n > MaxSlots || joinFlags(flags)&flagsEX != 0 {
		return nil, pathError("lock slot", dir, fmt.Errorf("%w: 1 to %d slots, always in EX", unix.EINVAL, MaxSlots), nil)
	}
	if err := ctx.Err(); err != nil {
		return nil, pathError("lock slot", dir, err, nil)
	}

	name, all := dir, joinFlags(flags)
	dir, err := awaitQuorum(ctx, all, func() (string, error) {
		return callUnlessFrozen(ctx, answerLimit(all), func() (string, error) { return openSemaphore(name, n) }, ignore)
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
			limit := time.Duration(n) * answerLimit(all) // a try-lock may try every slot
			l, err = lockAs(ctx, tasks.joinForSlot(ctx, dir), EX, all, func(ctx context.Context, task uint32) (*HeldLock, error) {
				return lockUnlessFrozen(ctx, limit, all, func() (*HeldLock, error) { return lockSlot(ctx, dir, all, task) })
			})
		}
		return l, err
	})
	return l, pathError("lock slot", dir, err, requestErrors)
}

// slotTerms describe a request for any slot of a directory.
type slotTerms struct {
	requester  slotRequester
	flags      ioc.Flags
	queueFlags ioc.Flags     // for the lock on DIR/.queue
	heldFlags  ioc.Flags     // added to flags once a slot has been chosen
	ttl        time.Duration // 0 means none
	task       uint32        // see ioc.Request.Task
	inherited  []int         // see inheritedSlots
	maxSlots   int           // use no more, even if the directory has them; 0 means no limit
	recent     *recentSlots  // may be nil
	// isLikeKey makes the request wait for the only slot directly, with deadlock detection. With the
	// queue as a second lock, two busy processes would seem to wait for each other.
	isLikeKey bool
}

func lockSlot(ctx context.Context, dir string, flags ioc.Flags, task uint32) (*HeldLock, error) {
	slot, err := awaitSlot(ctx, dir, slotTerms{
		requester:  descriptorRequester{dir: dir},
		flags:      flags,
		queueFlags: flags & ioc.HeadQue,
		task:       task,
		inherited:  inheritedSlots(dir),
	})
	if err != nil {
		return nil, err
	}
	file := slot.request.(*descriptorRequest)
	l := newHeldLockWithGrace(file.fd, file.path, file.grant, graceOf(flags, 0))
	l.slot = slot.number
	return l, nil
}

// A grantedSlot is the result of awaitSlot.
type grantedSlot struct {
	number  int
	request slotRequest
}

// awaitSlot waits in the directory's queue and then locks a free slot. If the number of slots
// changes in the meantime, it requests the slots again, but keeps its place in the queue.
func awaitSlot(ctx context.Context, dir string, terms slotTerms) (*grantedSlot, error) {
	mayWait := terms.flags&ioc.NoQueue == 0
	var place *queuePlace
	if mayWait && !terms.isLikeKey {
		if err := checkInheritedSlots(dir, terms); err != nil {
			return nil, err
		}
		head, slot, err := awaitQueueHead(ctx, dir, terms)
		if head == nil {
			return slot, err
		}
		place = head
		defer place.leave()
	}

	for {
		if err := checkInheritedSlots(dir, terms); err != nil && mayWait {
			return nil, err
		}
		survey, err := surveySlots(dir, terms)
		if err != nil {
			return nil, err
		}

		order := withoutSlots(slotOrder(dir, survey.usable), terms.inherited)
		s := slotSearch{dir: dir, survey: survey, slotTerms: terms, place: place}
		s.pending = map[int]slotRequest{}
		s.answered = make(chan struct{}, 1)
		s.freeSlots = withoutSlots(order, survey.held)
		terms.recent.moveToFront(s.freeSlots)
		s.busySlots = withoutSlots(order, s.freeSlots)
		isReclaim := place != nil && terms.recent.startReclaim(s.freeSlots)
		if isReclaim {
			place.leave()
		}
		l, err := s.run(ctx)
		s.withdraw()
		if isReclaim {
			terms.recent.endReclaim()
		}
		if !errors.Is(err, errResized) {
			return l, err
		}
	}
}

// checkInheritedSlots returns EDEADLK if the process has inherited all slots from its parents, because
// a wait for one of those would never finish.
func checkInheritedSlots(dir string, terms slotTerms) error {
	if len(terms.inherited) == 0 {
		return nil
	}
	n, err := slotCount(dir)
	if err != nil {
		return err
	}
	all := slotOrder(dir, min(n, cmp.Or(terms.maxSlots, n)))
	if len(withoutSlots(all, terms.inherited)) == 0 {
		return unix.EDEADLK
	}
	return nil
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
		err := unix.Mkdir(dir, 0o777)
		if err == nil {
			err = letTeamWrite(dir)
		}
		if err != nil && !errors.Is(err, unix.EEXIST) {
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

// letTeamWrite makes a new directory group-writable if its parent belongs to a team, unless the umask
// has made it private. It takes no permission away.
func letTeamWrite(dir string) error {
	const teamMode = fs.ModeSetgid | unix.S_IWGRP
	parent, err := os.Stat(filepath.Dir(dir))
	if err != nil || parent.Mode()&(teamMode|fs.ModeSticky) != teamMode {
		return err
	}
	info, err := os.Stat(dir)
	if err != nil || info.Mode()&unix.S_IRWXG != unix.S_IRGRP|unix.S_IXGRP {
		return err
	}
	if !keepsSetgid(int(info.Sys().(*syscall.Stat_t).Gid)) {
		return nil
	}
	return os.Chmod(dir, info.Mode()|unix.S_IWGRP)
}

// keepsSetgid reports whether this process can chmod a directory of the given group without clearing
// its setgid bit.
func keepsSetgid(gid int) bool {
	groups, _ := os.Getgroups() // without them, the directory stays as it is
	return os.Geteuid() == 0 || os.Getegid() == gid || slices.Contains(groups, gid)
}

// slotCount returns the number of slots in a directory, or ENODATA if it has not been set.
func slotCount(dir string) (int, error) {
	var b [16]byte
	size, err := retryInterrupted(func() (int, error) { return unix.Getxattr(dir, slotsXattr, b[:]) })
	if err != nil {
		return 0, pathError("open", dir, err, nil)
	}
	return strconv.Atoi(string(b[:size]))
}

// slotOrder returns the slot numbers in the order in which to request them. The first slot is
// chosen by hashing the host name and directory. A host therefore always starts at the same slot,
// usually not the one that other hosts start at, and is likely to have that slot's lock cached.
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

// withoutSlots returns a copy of the first list, omitting the slot numbers that are in the second.
func withoutSlots(order, some []int) []int {
	sorted := slices.Sorted(slices.Values(some))
	return slices.DeleteFunc(slices.Clone(order), func(slot int) bool {
		_, isAmong := slices.BinarySearch(sorted, slot)
		return isAmong
	})
}

// inheritedSlots returns the slots in dir that this process holds through inherited descriptors,
// for example from an enclosing `lockfs run`. Inherited descriptors are recognized by their lack of
// FD_CLOEXEC, which this package sets on its own descriptors.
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
