// This file frees the persistent slots of a host that has left the cluster.

package lockd

import (
	"context"
	"errors"
)

// FreeSlots removes the orphan locks that the named host has left on semaphore slots, and returns
// the slots' paths. It keeps that host's other orphan locks, because whatever they protect may have
// outlived the host.
//
// If the named host still holds a persistent lock on a slot, FreeSlots waits until that host's
// session ends or ctx is done. It does not wait if the named host is the local one.
func (h *Host) FreeSlots(ctx context.Context, host string) (paths []string, err error) {
	return h.persistent.freeSlots(ctx, host)
}

func (ps *persistentLocks) freeSlots(ctx context.Context, host string) (paths []string, err error) {
	if _, err := ps.host.Barrier(nil); err != nil {
		return nil, err
	}
	for view := range ps.watchViews(ctx) {
		isHeld := false
		for p := range view.PersistentSlots(host) {
			if !p.IsOrphan() {
				isHeld = true
				continue
			}
			err := ps.revokeOrphanLock(nil, new(ps.persistentInfo(p)), "its host has left the cluster")
			if err == nil {
				paths = append(paths, view.Path(p.Ino))
			} else if !errors.Is(err, ErrNotHeld) {
				return paths, err
			}
		}

		if !isHeld || host == ps.cfg.Name {
			return paths, nil
		}
	}
	if ctx.Err() == nil {
		return paths, ErrClosed
	}
	return paths, errors.New("its session has not ended yet")
}
