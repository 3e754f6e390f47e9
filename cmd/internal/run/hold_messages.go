package run

// This file has the messages that `lockfs hold` and `lockfs run --adopt` print about existing
// holds.

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// findUsersHold returns the first of the calling user's holds on file that satisfies the given
// predicate.
func findUsersHold(file string, isMeant func(control.Mount, control.Lock) bool) (control.Lock, bool) {
	m, holds := listHolds(file)
	for _, l := range holds {
		if l.UID == strconv.Itoa(os.Geteuid()) && isMeant(m, l) {
			return l, true
		}
	}
	return control.Lock{}, false
}

// explainOwnHold prints a warning if the command is about to wait for a hold of the same user, and
// neither of them has an owner.
func (o *holdOptions) explainOwnHold(path, file string) {
	if o.quiet || o.waitFlags.NoWait || o.owner.name != "" || o.unconfirmed != nil {
		return
	}
	isBlocking := func(_ control.Mount, l control.Lock) bool {
		return l.HoldOwner() == "" && (l.Mode.Writes() || o.requestedMode().Writes())
	}
	if l, ok := findUsersHold(file, isBlocking); ok {
		output.Linef(os.Stderr, "lockfs: hold %s: your account already holds it from %s; to replace that hold instead of waiting, "+
			"pass --extend on that host", path, output.Printable(l.Host))
	}
}

// describeReplacedHold compares the new options with the hold that this process has reclaimed. It
// returns a warning if they would shorten the hold, add or drop its expiry time, or replace its
// note. Otherwise it returns "". The warning matters because the hold may belong to a colleague who
// shares the account.
func (o *holdOptions) describeReplacedHold(file string) string {
	l, ok := findUsersHold(file, func(m control.Mount, l control.Lock) bool {
		return l.HoldOwner() == o.owner.name && !l.IsOrphan() && isOwnHost(m, l.Host)
	})
	now := time.Now()
	end := control.ParseTime(l.Fields.Get("ends"))
	left := o.timeLeft()
	// The listed expiry is an estimate that drifts a little. Allow for that, so that repeating the
	// same --until does not count as shortening.
	isShorter := left != 0 && end.Sub(now) > left+left/1000+2*time.Second
	losesNote := !slices.Contains([]string{"", o.note}, l.Fields.Get("note"))
	addsOrDropsExpiry := end.IsZero() != (left == 0)
	needsWarning := isShorter || losesNote || addsOrDropsExpiry
	if !ok || !needsWarning {
		return ""
	}

	rest := "no end"
	if !end.IsZero() {
		rest = l.TimeLeft(now) + " left"
	}
	return fmt.Sprintf("the hold of %s, which had %s%s", l.DescribeUser(), rest, l.NoteSuffix())
}

// adviseOnOtherHold returns advice for a user who has no hold on a file. The advice describes
// someone else's hold and suggests what to do. It is "" if there is no such hold.
func (w *holdOwner) adviseOnOtherHold(file string) string {
	m, l, ok := findHoldAround(file, nil)
	if !ok {
		return ""
	}
	text := describeHold(l)
	// sudo may have dropped LOCKFS_OWNER, or a profile may have set it.
	_, isUsers := findUsersHold(file, func(_ control.Mount, own control.Lock) bool { return own.IsSameLock(l) })
	if isUsers && (w.name == "") != (l.HoldOwner() == "") {
		return fmt.Sprintf("%s; if that hold is yours, pass --owner %q before PATH", text, l.HoldOwner())
	}

	if isUsers && w.name == "" && !isOwnHost(m, l.Host) {
		return text + "; a hold without an owner can be extended only on its host, " + output.Printable(l.Host)
	}

	// Only root, the daemon's user and the file's owner may revoke. The daemon's user owns .lockfs,
	// and the file's owner owns the file's directory under .lockfs/held.
	if os.Geteuid() == 0 || isOwnFile(m.ControlPath()) || isOwnFile(m.ControlPath("held", l.Path)) {
		return text + "; use lockfs revoke to remove another user's lock"
	}
	return text + "; ask that user or root to release it"
}

func isOwnFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid()
}

// reclaimError converts an error from holdOptions.reclaim into a message for the user.
func (o *holdOptions) reclaimError(path, file string, err error) error {
	isUnusedKey := errors.Is(err, unix.ENOENT) && lockfile.IsKeyDirectory(filepath.Dir(file))
	switch {
	case errors.Is(err, unix.ENOKEY), isUnusedKey:
		return &exit.Error{Path: path, What: o.owner.describeNoHold(), Code: exit.NoInput,
			Do: cmp.Or(o.owner.adviseOnOtherHold(file), "it may have expired; see lockfs why")}
	case errors.Is(err, unix.ENOENT):
		return &exit.Error{Path: path, Err: err, Do: "check the path; lockfs ls lists all holds"}
	case errors.Is(err, errOtherMode):
		return &exit.Error{Path: path, What: err.Error(), Do: "release that hold first", Code: exit.Refused}
	case errors.Is(err, unix.EAGAIN):
		what := "another process is using your hold"
		if o.isAdoptedByCommand(file) {
			what = "a command has adopted your hold"
		}
		return &exit.Error{Path: path, What: what, Do: "try again when it has finished",
			Code: int(o.waitFlags.ConflictCode), Err: err}
	case isFileError(err) && !errors.Is(err, lockfile.ErrView):
		return fileError(path, err)
	}
	return holdError(path, err)
}

func (w *holdOwner) describeNoHold() string {
	if w.name == "" {
		return "you have no hold on it"
	}
	return "you have no hold on it as owner " + w.name
}

// nothingToAdopt returns the error for --adopt when the caller has no lock to adopt.
func (w *holdOwner) nothingToAdopt(path string, err error) error {
	e := &exit.Error{Op: "run", Path: path, What: "there is no orphan lock to adopt", Do: "omit --adopt to take a new lock",
		Code: exit.NoInput, Err: err}
	if w.name != "" {
		e.What, e.Do = w.describeNoHold(), `it may have expired; to adopt a lock that has no owner, pass --owner ""`
	}
	if _, l, ok := findHoldAround(path, nil); ok && l.IsHold() {
		e.What, e.Do = w.describeNoHold(), w.adviseOnOtherHold(path)
	}
	return e
}
