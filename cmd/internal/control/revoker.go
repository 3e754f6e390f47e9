package control

import (
	"os"

	"golang.org/x/sys/unix"
)

// A Revoker takes held locks from their processes, by the removal of their entries. It keeps the
// directory of the last entry open, for the reason given at openListing. The zero value is ready to
// use.
type Revoker struct{ dir *os.File }

// Revoke takes one lock away. The error is os.ErrNotExist if the entry is gone.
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

// RevokeByForce is Revoke, but does not wait for the holder of a keyed lock.
func (r *Revoker) RevokeByForce(l Lock) error {
	l.name += "@force"
	return r.Revoke(l)
}

// Close closes the directory.
func (r *Revoker) Close() {
	if r.dir != nil {
		_ = r.dir.Close() // nothing was written
		r.dir = nil
	}
}
