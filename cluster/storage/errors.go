package storage

import (
	"errors"

	"github.com/lockfs/lockfs/lockd/state"
)

// Error kinds, for use with errors.Is. Any other error from Lock or Open means that the directory
// is unusable in its current state.
var (
	// ErrInUse means that another daemon is using the data directory, or that another program is
	// using the port.
	ErrInUse   = errors.New("in use")
	ErrDamaged = errors.New("damaged") // something in the data directory is corrupt
	ErrNoSpace = errors.New("the disk of the data directory is full")
	// ErrSnapshot means that a backup written by SaveSnapshot is incomplete or corrupt.
	ErrSnapshot = errors.New("not a valid snapshot")
)

// ErrNothingStored means that the data directory has no state from which to make a snapshot.
var ErrNothingStored = errors.New("this host has stored nothing: it has not joined a cluster yet, or it had no vote and kept its log in memory; " +
	"use another host of the cluster")

// kindError is an error that matches one of this package's sentinel errors under errors.Is. Its
// message is a complete explanation for the user, so the sentinel's text is not added.
type kindError struct {
	kind error
	text string
}

func (e *kindError) Error() string { return e.text }
func (e *kindError) Unwrap() error { return e.kind }

// versionError reports data that was written by a newer version of lockfs.
type versionError struct{ text string }

func (e *versionError) Error() string        { return e.text }
func (e *versionError) Is(target error) bool { return target == state.ErrNewerVersion }

// damageError reports corruption. Paths in its text are relative to the data directory, so the
// caller should add that directory's name to the message.
type damageError struct {
	text  string
	cause error
}

func (e *damageError) Error() string { return e.text }
func (e *damageError) Unwrap() error { return e.cause }

// Is makes every damageError match ErrDamaged, whatever its cause.
func (e *damageError) Is(target error) bool { return target == ErrDamaged }
