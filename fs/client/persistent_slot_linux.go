package client

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// A persistent slot belongs to a host, which has at most one in a directory. The requests of a host
// take turns by EX on DIR/.queue.HOST. Each one looks for the slot of its host first, and enters
// the common queue only if there is none.
//
//	LockSlot ──► DIR/.queue.HOST EX ──► adopt the slot of this host ──► none: wait for a slot,
//	                                                                    and make it persistent

// ownSlotPollInterval is the time between two attempts to adopt a slot that a process of this host still
// has. No request can wait for a lock to become an orphan lock.
const ownSlotPollInterval = 100 * time.Millisecond

// lockPersistentSlot returns the persistent slot of this host. If the host has none, it waits for a
// free slot and makes that one persistent.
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

// errTurnLost says that another request of this host may have taken a slot meanwhile.
var errTurnLost = errors.New("the turn on this host was lost")

func lockNewPersistentSlot(ctx context.Context, dir string, flags ioc.Flags, turn *HeldLock) (*HeldLock, error) {
	l, err := lockSlot(ctx, dir, flags&^ioc.Persistent)
	if err != nil {
		return nil, err
	}
	turn.checkLoss()
	if turn.Err() != nil {
		err = errTurnLost
	} else { // ctx must not interrupt this: the caller has to learn that the slot is persistent
		err = l.Convert(context.Background(), EX, flags&^(ioc.HeadQue|ioc.NoQueue))
	}
	if err != nil {
		l.Unlock()
		return nil, err
	}
	return l, nil
}

// awaitTurnOnHost waits until no other process of this host asks for a persistent slot of dir.
func awaitTurnOnHost(ctx context.Context, dir string, flags ioc.Flags) (*HeldLock, error) {
	host, err := hostName(dir)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, queueName+"."+host)
	fd, err := openSlot(ctx, path) // gives a new file the permissions of the directory
	if err != nil {
		return nil, err
	}
	unix.Close(fd)
	return Lock(ctx, path, EX, flags)
}

// hostName returns the name of the host that serves a directory.
func hostName(dir string) (string, error) {
	tree, err := lockfile.Locate(dir)
	if err != nil {
		return "", err
	}
	status, err := os.ReadFile(tree.ControlPath("status"))
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(status)) {
		if name, found := strings.CutPrefix(line, "host="); found {
			return strings.TrimSpace(name), nil
		}
	}
	return "", fmt.Errorf("%s names no host", tree.ControlPath("status"))
}

// awaitOwnSlot adopts the slot of this host, as adoptOwnSlot does. While another process of this
// host has the slot, it waits, unless the flags forbid that.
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

// adoptOwnSlot adopts the slot that this host has left in a directory. If a process of this host
// still has it, the error is EAGAIN, and slot is its number.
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
