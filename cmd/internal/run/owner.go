package run

import (
	"errors"
	"os"
	"slices"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/state"
)

// maxOwner is the maximum length of a hold's owner (--owner), in bytes.
const maxOwner = 64

var errOtherMode = errors.New("you already hold it in a different mode")

// holdOwner is the value of --owner or LOCKFS_OWNER, which determines which holds belong to the
// caller.
type holdOwner struct {
	name    string // empty if there is no owner
	hasFlag bool
}

func (w *holdOwner) register(f *pflag.FlagSet, usage string) {
	w.name = input.Value(os.Getenv("LOCKFS_OWNER"))
	f.Func("owner", usage+" (default $LOCKFS_OWNER)", func(name string) error {
		w.name, w.hasFlag = name, true
		return nil
	})
}

func (w *holdOwner) check(op string) error {
	if len(w.name) > maxOwner || output.Printable(w.name) != w.name {
		return exit.Usagef(op, "--owner and LOCKFS_OWNER take at most %d printable bytes, not %q", maxOwner, w.name)
	}
	return nil
}

// label returns the text to store as a hold's note. It includes the owner and, if there is enough
// space, the user who invoked sudo.
func (w *holdOwner) label(note string) string {
	l := state.HoldLabel{Owner: w.name, SudoUser: os.Getenv("SUDO_USER"), Note: note}
	if len(l.String()) > ioc.MaxNote {
		l.SudoUser = ""
	}
	return l.String()
}

// callHoldOp performs the hold operation t.Op, such as setting hold options or reclaiming a hold,
// on fd. It tags the request with the name from --owner or LOCKFS_OWNER, if there is one.
func (w *holdOwner) callHoldOp(fd int, t ioc.Terms) error {
	t.Note = w.label(t.Note)
	if w.name != "" {
		t.Flags |= ioc.HasOwner
	}
	_, err := ioc.CallTerms(fd, t)
	return err
}

// adopt is like ioc.Lock, for a request with the Adopt flag. If --owner or LOCKFS_OWNER is set, it
// adopts only that owner's hold, and fails with ENOKEY if there is none.
func (w *holdOwner) adopt(fd int, r ioc.Request) (ioc.Request, error) {
	if w.name == "" {
		return ioc.Lock(fd, r)
	}

	r.Flags &= ioc.NoBAST | ioc.NoDlckBlk | ioc.IvClose | ioc.Persistent
	if err := w.callHoldOp(fd, ioc.Terms{Op: ioc.Reclaim, Flags: r.Flags & (ioc.NoBAST | ioc.NoDlckBlk)}); err != nil {
		return r, err
	}
	held, err := ioc.TokenOf(fd)
	switch {
	case err != nil:
	case held.Mode != r.Mode:
		_ = ioc.Release(fd) // the hold remains; if this fails, closing fd has the same effect
		err = unix.EAGAIN
	case r.Flags&ioc.Persistent == 0:
		err = ioc.EndPersistence(fd)
	}

	if err == nil && (r.TTL != 0 || r.Flags&ioc.IvClose != 0) {
		return ioc.Convert(fd, r)
	}
	r.Token = held.Token
	return r, err
}

// listHolds returns the holds on a lock file. The list is empty if they cannot be read.
func listHolds(file string) (control.Mount, []control.Lock) {
	m, rel, err := control.Locate("hold", file)
	if err != nil || file == "" {
		return m, nil
	}
	locks, _ := m.HeldAt(rel)
	return m, slices.DeleteFunc(locks, func(l control.Lock) bool { return !l.IsHold() })
}
