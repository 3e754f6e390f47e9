package control

import (
	"os"

	"golang.org/x/sys/unix"
)

// A Revoker revokes held locks by unlinking their entries in .lockfs/held. It keeps the most
// recently used directory open, because path lookups there are expensive (see openListing). The
// zero value is ready to use.
type Revoker struct{ dir *os.File }

// Revoke revokes one lock. It returns an error matching os.ErrNotExist if the lock's entry is
// already gone.
func (r *Revoker) Revoke(l Lock) (err error) {
	if r.dir == nil || r.dir.Name() != l.dir {
		r.Close()
		r.dir, err = openLongPath(l.dir, unix.O_PATH|unix.O_DIRECTORY)
		if err != nil {
			return err
		}
	}
	for {
		switch err := unix.Unlinkat(int(r.dir.Fd()), l.name, 0); err {
		case nil:
			return nil
		case unix.EINTR:
		case unix.ESTALE: // the file was removed
			return os.ErrNotExist
		default:
			return &os.PathError{Op: "remove", Path: l.dir + "/" + l.name, Err: err}
		}
	}
}

// RevokeByForce is like Revoke, but does not wait for the holder of a keyed lock to stop.
func (r *Revoker) RevokeByForce(l Lock) error {
	l.name += "@force"
	return r.Revoke(l)
}

// Close closes the cached directory, if any.
func (r *Revoker) Close() {
	if r.dir != nil {
		_ = r.dir.Close() // nothing was written
		r.dir = nil
	}
}
