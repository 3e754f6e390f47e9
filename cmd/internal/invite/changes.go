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

// A changeList has the changes that a command has made on this host.
type changeList struct {
	reports []string // for the user
	undos   []func() error
}

// add records a change. An empty report is not shown.
func (c *changeList) add(report string, undo func() error) {
	c.undos = append(c.undos, undo)
	if report != "" {
		c.reports = append(c.reports, report)
	}
}

// undo takes all changes back, the last one first. It returns the cause, with a note on the result.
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

// withNote appends a note to the message of an error.
func withNote(err error, note string) error {
	e := *asExitError(err)
	if e.Do != "" {
		note = e.Do + "; " + note
	}
	e.Do = note
	return &e
}

// writeFile gives a file these contents, unless it has them. what names the contents for the user.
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
