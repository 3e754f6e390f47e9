// This file frees the persistent slots of a host that has left the cluster.

package lockd

import (
	"context"
	"errors"
)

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
