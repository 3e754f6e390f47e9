// The persistent slots of a host that has left its cluster.

package lockd

import (
	"context"
	"errors"
	"time"
)

// slotPollInterval is the time between two looks at a slot that a session still has.
const slotPollInterval = 100 * time.Millisecond

// FreeSlots ends the orphan locks that a host has left on slots, and returns their paths. The other
// orphan locks of the host stay, since they may protect things that still exist. If another host
// has a persistent slot in its session, FreeSlots waits for the end of that session until ctx ends.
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
