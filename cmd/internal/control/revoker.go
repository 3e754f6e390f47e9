package control

import (
	"os"

	"golang.org/x/sys/unix"
)

// A Revoker revokes held locks by unlinking their files in .lockfs/held. The kernel caches no names
// in .lockfs/held, so resolving a full path is expensive. A Revoker therefore keeps the most
// recently used directory open. The zero value is ready to use.
type Revoker struct{ dir *os.File }

// Revoke revokes one lock by unlinking its file in .lockfs/held. If that file is already gone, the
// error matches os.ErrNotExist.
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
