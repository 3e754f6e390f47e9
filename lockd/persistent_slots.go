// This file frees the persistent slots of a host that has left the cluster.

package lockd

import (
	"context"
	"errors"
	"time"
)

// slotPollInterval is how often FreeSlots rechecks a slot that a session still holds.
const slotPollInterval = 100 * time.Millisecond

// FreeSlots removes the orphan locks that a host has left on slots, and returns the slots' paths.
// The host's other orphan locks are kept, because they may protect things that still exist. If it
// is another host and its session still holds a persistent slot, FreeSlots waits until that session
// ends or ctx is done.
func (h *Host) FreeSlots(ctx context.Context, host string) (paths []string, err error) {
	for {
		if _, err := h.Barrier(nil); err != nil {
			return paths, err
		}

		view, isHeld := h.View(), false
		for p := range view.PersistentSlots(host) {
			if !p.IsOrphan() {
				isHeld = true
				continue
			}
			err := h.revokeOrphanLock(nil, new(h.persistentInfo(p)), "its host has left the cluster")
			if err == nil {
				paths = append(paths, view.Path(p.Ino))
			} else if !errors.Is(err, ErrNotHeld) {
				return paths, err
			}
		}

		if !isHeld || host == h.cfg.Name {
			return paths, nil
		}
		select {
		case <-time.After(slotPollInterval):
		case <-ctx.Done():
			return paths, errors.New("its session has not ended yet")
		}
	}
}
