package mountpoint

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Protection describes a protected mount point.
type Protection struct {
	Undo string // the command that lifts the protection; empty if it is not ours to lift

	MovedFiles []string // the names that Protect has moved aside
	MovedTo    string   // the subdirectory that they are in
}

// ErrCovered means that a lockfs mount, live or dead, keeps Protect from protecting the directory
// underneath. No program can reach that directory either, so it is enough to call Protect again
// after the unmount.
var ErrCovered = errors.New("a lockfs mount covers the directory")

// Check returns a [ContentsError] if Protect would refuse a directory. It changes nothing.
func Check(path string) error {
	dir, err := openBare(path)
	if err != nil {
		return err
	}
	defer dir.close()
	_, err = dir.listStrays()
	return err
}

// Protect keeps programs from locking local files in a mount point. It is safe to repeat. If the
// directory contains data, Protect leaves it alone and returns a [ContentsError].
func Protect(path string) (Protection, error) {
	EndStart(path)
	return protect(path, func(string) {})
}

// ProtectWhileStarting is like Protect, for a daemon that is about to mount. Until it has, the
// directory does not pass for a mount point.
func ProtectWhileStarting(path string) (Protection, error) {
	if hasCurtain(path) {
		return Protection{}, nil
	}
	return protect(path, mountCurtain)
}

// protect calls onPlaceholder as soon as it has found or mounted a placeholder.
func protect(path string, onPlaceholder func(path string)) (Protection, error) {
	dir, err := openBare(path)
	if err != nil {
		return Protection{}, err
	}
	defer dir.close()

	strays, err := dir.listStrays()
	if err != nil {
		return Protection{}, err
	}
	if len(strays) == 0 && dir.isReadOnly() {
		if dir.isPlaceholder() {
			onPlaceholder(path)
			return Protection{Undo: "umount " + path}, nil
		}
		return Protection{}, nil
	}

	if os.Geteuid() != 0 {
		p := Protection{Undo: "chmod u+w " + path}
		err := dir.seal(strays, &p)
		return p, err
	}

	p := Protection{Undo: "chattr -i " + path}
	flagErr := dir.seal(strays, &p)
	if _, hasData := errors.AsType[*ContentsError](flagErr); hasData || flagErr == nil {
		return p, flagErr
	}

	if dir.isCovered {
		return p, ErrCovered
	}
	p.Undo = "umount " + path
	if err := mountPlaceholder(path); err != nil {
		return p, fmt.Errorf("make it immutable: %w; mount a read-only tmpfs on it: %w", flagErr, err)
	}
	onPlaceholder(path)
	return p, nil
}

// Unprotect lets the owner write to a mount point that Protect has protected without root. The
// returned function protects that directory again, even if a mount covers it by then, and moves aside
// what programs have created in the meantime. It is nil if nothing has changed.
func Unprotect(path string) (protectAgain func() (Protection, error)) {
	if os.Geteuid() == 0 || unix.Access(path, unix.W_OK) == nil {
		return nil
	}
	dir, err := openBare(path)
	if err != nil {
		return nil
	}
	if dir.setSealed(false) != nil {
		dir.close()
		return nil
	}

	return func() (Protection, error) {
		defer dir.close()
		var p Protection
		err := dir.seal(nil, &p)
		return p, err
	}
}

// maxRounds limits how often seal starts over because a program has created another file.
const maxRounds = 10

// seal moves the given files aside, records that in p, and forbids new files.
func (d *bareDirectory) seal(strays []string, p *Protection) error {
	for range maxRounds {
		if len(strays) > 0 {
			_ = d.setSealed(false) // if it stays sealed, moveAside fails
			if err := d.moveAside(strays, p); err != nil {
				return err
			}
		}
		if err := d.setSealed(true); err != nil {
			return err
		}

		// Only a listing of the sealed directory is final.
		var err error
		strays, err = d.listStrays()
		if err != nil || len(strays) == 0 {
			return err
		}
	}
	return errors.New("programs keep creating files in it")
}
