package storage

import (
	"errors"

	"github.com/lockfs/lockfs/lockd/state"
)

// The kinds of errors, for errors.Is. Every other error of Lock and Open means that the directory
// cannot be used as it is.
var (
	// another daemon uses the data directory, or another program the port
	ErrInUse   = errors.New("in use")
	ErrDamaged = errors.New("damaged") // something in the data directory is not as it was written
	ErrNoSpace = errors.New("the disk of the data directory is full")
	// an operator's snapshot is incomplete or damaged
	ErrSnapshot = errors.New("not a valid snapshot")
)

// ErrNothingStored says that there is nothing of which a snapshot could be made.
var ErrNothingStored = errors.New("this host has stored nothing: it has not joined a cluster yet, or it had no vote and kept its log in memory; " +
	"use another host of the cluster")

// kindError is an error of a kind. Its text alone tells the user everything.
type kindError struct {
	kind error
	text string
}

func (e *kindError) Error() string { return e.text }
func (e *kindError) Unwrap() error { return e.kind }

// versionError reports something that a newer version of lockfs wrote.
type versionError struct{ text string }

func (e *versionError) Error() string        { return e.text }
func (e *versionError) Is(target error) bool { return target == state.ErrNewerVersion }

// damageError describes damage. Paths in its text are relative to the data directory, which the
// caller names.
type damageError struct {
	text  string
	cause error
}

func (e *damageError) Error() string { return e.text }
func (e *damageError) Unwrap() error { return e.cause }

// Is makes every damageError an ErrDamaged, whatever its cause.
func (e *damageError) Is(target error) bool { return target == ErrDamaged }
