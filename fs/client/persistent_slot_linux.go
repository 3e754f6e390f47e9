package client

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// A persistent slot belongs to a host, and each host has at most one per directory. A host's
// requests take turns by locking DIR/.queue.HOST in EX. Each request first checks whether its host
// already has a slot, and joins the queue that all hosts share only if it does not.
//
//	LockSlot ──► DIR/.queue.HOST EX ──► adopt the slot of this host ──► none: wait for a slot,
//	                                                                    and make it persistent

// ownSlotPollInterval is how often awaitOwnSlot checks whether this host's persistent lock on a
// slot has become an orphan. It has to poll because a request to adopt a lock cannot wait.
const ownSlotPollInterval = 100 * time.Millisecond

// lockPersistentSlot returns the slot in dir that this host holds with a persistent lock. If there
// is no such slot, the function waits for a free one and makes its lock persistent.
func lockPersistentSlot(ctx context.Context, dir string, flags ioc.Flags) (*HeldLock, error) {
	for {
		turn, err := awaitTurnOnHost(ctx, dir, flags&ioc.NoQueue)
		if err != nil {
			return nil, err
		}
		l, err := awaitOwnSlot(ctx, dir, flags)
		if errors.Is(err, ErrNoOrphanLock) {
			l, err = lockNewPersistentSlot(ctx, dir, flags, turn)
		}
		turn.Unlock()
		if !errors.Is(err, errTurnLost) {
			return l, err
		}
	}
}

// errTurnLost means that the lock on DIR/.queue.HOST was lost. Without that lock, another process
// on this host may have taken a slot with a persistent lock, and a host must not have two.
var errTurnLost = errors.New("the turn on this host was lost")

func lockNewPersistentSlot(ctx context.Context, dir string, flags ioc.Flags, turn *HeldLock) (*HeldLock, error) {
	l, err := lockAs(ctx, tasks.joinForSlot(ctx, dir), EX, flags, func(ctx context.Context, task uint32) (*HeldLock, error) {
		return lockSlot(ctx, dir, flags&^ioc.Persistent, task)
	})
	if err != nil {
		return nil, err
	}

	// Make the slot persistent only if we still hold DIR/.queue.HOST. Otherwise the host could end
	// up with two slots.
	turn.checkLoss()
	if turn.Err() != nil {
		err = errTurnLost
	} else { // not interruptible: the caller must learn that the slot is persistent
		err = l.Convert(context.Background(), EX, flags&^(ioc.HeadQue|ioc.NoQueue))
	}
	if err != nil {
		l.Unlock()
		return nil, err
	}
	return l, nil
}

// awaitTurnOnHost locks the file .queue.HOST in dir. That lock lets only one process on this host
// at a time request a slot with ioc.Persistent.
func awaitTurnOnHost(ctx context.Context, dir string, flags ioc.Flags) (*HeldLock, error) {
	host, err := readStatusField(dir, "host")
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, queueName+"."+host)
	fd, err := openSlot(ctx, path) // creates the file with the directory's permissions
	if err != nil {
		return nil, err
	}
	unix.Close(fd)
	return Lock(ctx, path, EX, flags)
}

// awaitOwnSlot is like adoptOwnSlot, but if a local process is still using the slot, it waits for
// the lock to become an orphan. It does not wait if flags includes ioc.NoQueue.
func awaitOwnSlot(ctx context.Context, dir string, flags ioc.Flags) (*HeldLock, error) {
	for {
		l, slot, err := adoptOwnSlot(dir, flags)
		if !errors.Is(err, unix.EAGAIN) || flags&ioc.NoQueue != 0 {
			return l, err
		}
		if slices.Contains(inheritedSlots(dir), slot) {
			return nil, unix.EDEADLK
		}
		select {
		case <-time.After(ownSlotPollInterval):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// adoptOwnSlot adopts the orphan lock that this host has left on one of the slots in dir. If a
// local process is still using that lock, adoptOwnSlot returns the slot's number and EAGAIN.
func adoptOwnSlot(dir string, flags ioc.Flags) (l *HeldLock, slot int, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, 0, err
	}

	flags = flags&^(ioc.HeadQue|ioc.NoQueue) | ioc.Adopt | ioc.ThisHost
	for _, entry := range entries {
		slot, err := strconv.Atoi(entry.Name())
		if err != nil || slot < 1 || entry.IsDir() {
			continue
		}
		l, err := Lock(context.Background(), filepath.Join(dir, entry.Name()), EX, flags)
		if err == nil {
			l.slot = slot
		}
		if !errors.Is(err, ErrNoOrphanLock) {
			return l, slot, err
		}
	}
	return nil, 0, errNoOrphanLock(dir)
}
