package keys

import (
	"maps"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// reservationTime is how long a host waits for the lock request that should follow a reservation.
// It must cover two round trips between the leader and the most distant host.
const reservationTime = 2 * time.Second

// Reservations lets a host catch up with a key: the name of an ephemeral file.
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
// A reservation only delays a release. All times are expiry times on the host's clock.
type Reservations struct {
	now      func() int64
	missed   map[keyName]int64
	reserved map[keyName]map[uint64]int64 // by the session that has made the reservation
}

type keyName struct {
	dir  uint64
	name string
}

// NewReservations returns an empty set that reads the host's clock from now.
func NewReservations(now func() int64) *Reservations {
	return &Reservations{now: now, missed: map[keyName]int64{}, reserved: map[keyName]map[uint64]int64{}}
}

// TakeMiss reports whether the named file was recently deleted under a waiting request. It returns
// true only once for each such deletion.
func (r *Reservations) TakeMiss(dir uint64, name string) bool {
	key := keyName{dir, name}
	_, wasMissed := r.missed[key]
	delete(r.missed, key)
	return wasMissed
}

// HasMiss reports whether TakeMiss would return true.
func (r *Reservations) HasMiss(dir uint64, name string) bool {
	_, wasMissed := r.missed[keyName{dir, name}]
	return wasMissed
}

// NoteMiss handles the NodeRemoved change of a file that has local requests.
func (r *Reservations) NoteMiss(c *state.Change, v *state.View) {
	if n, _ := v.DeletedNode(c.Ino); v.MayBeEphemeral(n) || isEphemeralDir(v, c.Parent) {
		r.missed[keyName{c.Parent, c.Name}] = r.now() + int64(reservationTime)
	}
}

// NoteResult starts or ends a reservation, given the result of another host's command.
func (r *Reservations) NoteResult(c *state.Change, v *state.View) {
	reserved := r.reserved
	if c.Code == state.NotFound || (c.Code != state.Exists && len(reserved) == 0) {
		return
	}
	n := v.Node(c.Ino)
	if n == nil {
		n, _ = v.DeletedNode(c.Ino)
	}
	if !v.MayBeEphemeral(n) {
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
	reserved[key][c.Session] = r.now() + int64(reservationTime)
}

// IsReserved reports whether another host has reserved the name of a file.
func (r *Reservations) IsReserved(v *state.View, ino uint64) bool {
	if len(r.reserved) == 0 {
		return false
	}
	n := v.Node(ino)
	return n != nil && len(r.reserved[keyName{n.Parent, n.Name}]) > 0
}

// DropExpired forgets old misses and reservations.
func (r *Reservations) DropExpired(now int64) {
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
