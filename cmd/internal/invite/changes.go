package invite

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/lockfs/lockfs/cluster/atomicfile"
	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// A changeList records the changes that invite or join has made on this host, so that they can be
// reported or rolled back.
type changeList struct {
	reports []string // descriptions to show the user
	undos   []func() error
}

// add records a change and the function that reverts it. The report describes the change to the
// user; if it is empty, the change is not shown.
func (c *changeList) add(report string, undo func() error) {
	c.undos = append(c.undos, undo)
	if report != "" {
		c.reports = append(c.reports, report)
	}
}

// undo rolls back all changes in reverse order. It returns the given error, with an added note that
// says whether the rollback succeeded.
func (c *changeList) undo(cause error) error {
	var errs []error
	for _, undo := range slices.Backward(c.undos) {
		errs = append(errs, undo())
	}
	if err := errors.Join(errs...); err != nil {
		return withNote(cause, "the changes could not be rolled back: "+err.Error())
	}
	return withNote(cause, "this host is unchanged")
}

// withNote returns a copy of err with the note appended to the part of the message that tells the
// user what to do (exit.Error.Do).
func withNote(err error, note string) error {
	e := *asExitError(err)
	if e.Do != "" {
		note = e.Do + "; " + note
	}
	e.Do = note
	return &e
}

// writeFile atomically replaces a file's contents, and records how to undo the change. It does
// nothing if the contents already match. The first argument is a description of the contents, for
// use in messages.
func (c *changeList) writeFile(what, name string, text []byte, mode os.FileMode) error {
	former, err := os.ReadFile(name)
	undo := func() error { return atomicfile.Write(name, former, mode) }
	switch {
	case errors.Is(err, os.ErrNotExist):
		undo = func() error { return os.Remove(name) }
	case err != nil:
		return err
	case bytes.Equal(former, text):
		return nil
	}
	if err := atomicfile.Write(name, text, mode); err != nil {
		return &exit.Error{Path: name, What: "cannot store " + what + ": " + err.Error(), Code: exit.NoCreate, Err: err}
	}
	c.add(fmt.Sprintf("stored %s in %s", what, name), undo)
	return nil
}
