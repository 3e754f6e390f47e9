// This file keeps a busy ephemeral file from starving a distant host.

package lockd

import (
	"maps"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// reservationTime is how long a host waits for the lock request that should follow a reservation.
// It must cover two round trips between the leader and the most distant host.
const reservationTime = 2 * time.Second

// keyReservations lets a host catch up with a key: a name in an ephemeral directory.
//
// A lock request refers to an inode, but each release deletes the key's file, and the next holder
// creates a new one. If that happens faster than a host's round trip, every request of that host is
// for a file that is already gone. Only a Make command refers to the name, so:
//
//  1. A host whose request has missed the file sends a Make before it tries again.
//  2. If that Make finds that the name exists, all other hosts treat the name as reserved. They
//     cache the file's host lock like that of any other file, which keeps the file alive.
//  3. The host's next request joins the file's queue, which ends the reservation.
//
// A reservation only delays a release, so it cannot affect safety, and a reload may forget it. The
// struct is guarded by core.mu. All times are expiry times on the host's clock.
type keyReservations struct {
	missed   map[keyName]int64
	reserved map[keyName]map[uint64]int64 // by the session that has made the reservation
}

type keyName struct {
	dir  uint64
	name string
}

func newKeyReservations() keyReservations {
	return keyReservations{missed: map[keyName]int64{}, reserved: map[keyName]map[uint64]int64{}}
}

// ShouldReserveKey reports whether the caller should call MakeForLock even though the named file
// exists, because its predecessor was deleted under a waiting request. It returns true only once
// for each such deletion.
func (h *Host) ShouldReserveKey(dir uint64, name string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	key := keyName{dir, name}
	_, wasMissed := h.reservations.missed[key]
	delete(h.reservations.missed, key)
	return wasMissed
}

// noteMissedKey handles a NodeRemoved change, before the table refuses the file's requests.
func (h *Host) noteMissedKey(c *state.Change, v *state.View) {
	if h.table.HasLocks(c.Ino) && isEphemeralDir(v, c.Parent) {
		h.reservations.missed[keyName{c.Parent, c.Name}] = h.cfg.Now() + int64(reservationTime)
	}
}

// updateReservation starts or ends a reservation, given the result of another host's command.
func (h *Host) updateReservation(c *state.Change, v *state.View) {
	reserved := h.reservations.reserved
	if c.Code == state.NotFound || (c.Code != state.Exists && len(reserved) == 0) {
		return
	}
	n := v.Node(c.Ino)
	if n == nil {
		n, _ = v.DeletedNode(c.Ino)
	}
	if n == nil || !isEphemeralDir(v, n.Parent) {
		return
	}

	key := keyName{n.Parent, n.Name}
	hasCaughtUp := c.Code != state.Exists || v.HostLock(n.Ino, c.Session) != queue.None
	if hasCaughtUp {
		delete(reserved[key], c.Session)
		return
	}
	if reserved[key] == nil {
		reserved[key] = map[uint64]int64{}
	}
	reserved[key][c.Session] = h.cfg.Now() + int64(reservationTime)
}

// isReserved implements table.Config.IsReserved.
func (h *Host) isReserved(ino uint64) bool {
	if len(h.reservations.reserved) == 0 {
		return false
	}
	n := h.View().Node(ino)
	return n != nil && len(h.reservations.reserved[keyName{n.Parent, n.Name}]) > 0
}

func (r *keyReservations) dropExpired(now int64) {
	maps.DeleteFunc(r.missed, func(_ keyName, expiry int64) bool { return expiry <= now })
	for key, sessions := range r.reserved {
		maps.DeleteFunc(sessions, func(_ uint64, expiry int64) bool { return expiry <= now })
		if len(sessions) == 0 {
			delete(r.reserved, key)
		}
	}
}

func isEphemeralDir(v *state.View, ino uint64) bool {
	dir := v.Node(ino)
	return dir != nil && dir.Ephemeral
}
