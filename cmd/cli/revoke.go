package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd/queue"
)

func revokeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke PATH [HOLDER] [FLAGS]",
		Short: "take a lock away from its holder",
		Long: `revoke takes the lock on PATH away from its holder, on any host, so that the next request can be
granted. A holder that cannot notice this, such as flock(1) or a script, is terminated first (see
lockfs help fencing). revoke names those processes, and lockfs why shows them beforehand. Any other
holder learns that its lock is lost: lockfs run terminates its command, and reads and writes on the
descriptor fail with EIO. Uncommitted writes are discarded, and the value is marked invalid if the
holder could write it. revoke also removes persistent and orphan locks. On a directory, it revokes
only the directory's own lock; the last example shows how to revoke every lock below it. Only root,
the daemon's user and the owner of PATH can revoke a lock, and only root can revoke another user's
fenced lock.

If several processes hold the lock, specify HOLDER: either HOST:PID as shown by lockfs ls, or HOST
for all holders on that host. Holders of NL count only if nobody has a stronger mode.

If the holder's host is unreachable, revoke waits for its session to expire, which frees its locks.

A command under lockfs run --max-outage keeps running through an outage, so revoke asks run to
terminate it and release the lock. If run does not respond, revoke reports how long the lock will be
kept, and the command is terminated as soon as its host is back. Pass --force only if you know that
the command is dead: it frees the lock even without a response.`,
		Example: `  lockfs revoke /locks/db/orders
  lockfs revoke /locks/db/orders host2:4711
  find /locks/.lockfs/held/db -type f -delete`,
		Args: argumentCount(1, 2, "PATH"),
		Annotations: exitCodes("0   HOLDER no longer holds the lock", "64  several processes hold the lock; specify one",
			"65  permission denied", "66  PATH cannot be opened, or HOLDER does not hold its lock",
			"69  the holder's host is not responding, and the lock is still held or kept",
			"74  this host cannot reach its cluster"),
	}
	all := cmd.Flags().Bool("all", false, "revoke the lock from all of its holders")
	force := cmd.Flags().Bool("force", false, "free a run --max-outage lock even if its command may still be running")
	cmd.ValidArgsFunction = completeHolders

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		r, err := findResource("revoke", args[0])
		if err != nil {
			return explainDenial(err)
		}
		held, err := r.findHolders(func(control.Lock) bool { return true })
		if err != nil {
			return explainDenial(err)
		}
		chosen, err := chooseHolders(slices.Clone(held), args, *all)
		if err != nil {
			return err
		}
		if len(chosen) == 0 {
			printUnlocked(cmd.OutOrStdout(), r)
			return nil
		}
		expected := r.expectVictims()
		defer r.reportTerminations(cmd.ErrOrStderr(), expected)
		return r.revokeLocks(cmd, chosen, newHeirFinder(held, chosen), *force)
	}
	return cmd
}

// printUnlocked tells the user that the resource has no lock to revoke. If a directory above the
// resource or a file below it is locked, the message says so instead of calling the resource free.
func printUnlocked(w io.Writer, r resource) {
	switch s, err := findBlockers(r); {
	case err != nil:
		output.Linef(w, "/%s has no lock of its own", r.path)
	case len(s.Above)+len(s.Below) > 0:
		output.Linef(w, "/%s has no lock of its own; revoke leaves the locks above it (%d) and below it (%d), which lockfs why shows",
			r.path, len(s.Above), len(s.Below))
	case !s.isFree():
		output.Linef(w, "/%s has no lock of its own; lockfs why shows the requests that wait", r.path)
	default:
		output.Linef(w, "/%s is free", r.path)
	}
}

// maxNamedHolders is the maximum number of holders listed in an error message.
const maxNamedHolders = 20

// withoutBystanders drops the processes that hold nothing but NL, unless all of them do. Such a lock
// is in nobody's way, and the daemon takes one for a process that waits for a key file.
func withoutBystanders(held []control.Lock) []control.Lock {
	isInTheWay := make(map[string]bool)
	for _, l := range held {
		if l.Mode != queue.NL {
			isInTheWay[l.HolderName()] = true
		}
	}
	return slices.DeleteFunc(held, func(l control.Lock) bool { return len(isInTheWay) > 0 && !isInTheWay[l.HolderName()] })
}

// chooseHolders selects the held locks that the HOLDER argument or --all refers to. If the user
// passed neither, it fails when more than one process holds the lock.
func chooseHolders(held []control.Lock, args []string, all bool) ([]control.Lock, error) {
	if len(args) == 1 && !all {
		held = withoutBystanders(held)
	}
	var names []string
	isNamed := make(map[string]bool)
	for _, l := range held {
		if name := l.HolderName(); !isNamed[name] {
			isNamed[name], names = true, append(names, name)
		}
	}
	list := output.Printable(strings.Join(names[:min(len(names), maxNamedHolders)], ", "))
	if len(names) > maxNamedHolders {
		list += fmt.Sprintf(" and %d more", len(names)-maxNamedHolders)
	}

	switch {
	case len(args) == 2 && all:
		return nil, exit.Usagef("revoke", "pass either HOLDER or --all, not both")
	case len(args) == 2:
		named := slices.DeleteFunc(slices.Clone(held), func(l control.Lock) bool { return args[1] != l.HolderName() && args[1] != l.Host })
		if len(named) > 0 {
			return named, nil
		}
		e := &exit.Error{Op: "revoke", Path: args[0], What: args[1] + " does not hold it", Code: exit.NoInput}
		if len(names) > 0 {
			e.Do = "its holders are: " + list
		}
		return nil, e
	case len(names) > 1 && !all:
		return nil, &exit.Error{Op: "revoke", Path: args[0], What: fmt.Sprintf("%d processes hold it: %s", len(names), list),
			Do: "specify one of them, or pass --all", Code: exit.Usage}
	}
	return held, nil
}

// revokeLocks revokes the given locks by unlinking their files in .lockfs/held.
//
// Such a file may have vanished since it was listed. This happens if the lock was released or
// converted, if it has passed to an heir of its process, or if revoking another lock of the same
// process removed the file. In that case revokeLocks lists the locks again, and retries those that
// the same processes or their heirs still hold. It does not revoke locks that were acquired in the
// meantime.
func (r resource) revokeLocks(cmd *cobra.Command, locks []control.Lock, heirs heirFinder, force bool) error {
	var revoker control.Revoker
	defer revoker.Close()
	for isFirst := true; ; isFirst = false {
		missed := make(map[string][]control.Lock) // by process
		hasRevoked := false
		for _, l := range locks {
			err := revokeLock(cmd.ErrOrStderr(), revoker.Revoke, l)
			if shouldRevokeUntilGone(l, err) {
				err = r.revokeUntilGone(cmd.ErrOrStderr(), &revoker, l, force)
			}
			switch {
			case errors.Is(err, os.ErrNotExist):
				missed[l.HolderName()] = append(missed[l.HolderName()], l)
			case err != nil:
				return err
			default:
				hasRevoked = true
				output.Linef(cmd.OutOrStdout(), "/%s: took %s from %s", r.path, l.ModeText(), describeHolder(l))
				if l.IsMember() {
					output.Linef(cmd.ErrOrStderr(), "lockfs: revoke /%s: this member will register again; to keep it off the list, use lockfs maintenance", r.path)
				}
			}
		}

		isStalled := !hasRevoked && !isFirst
		if len(missed) == 0 || isStalled {
			return nil
		}
		isInherited := func(l control.Lock) bool { return heirs.isInherited(l, missed) }
		held, err := r.findHolders(func(l control.Lock) bool { return len(missed[l.HolderName()]) > 0 || isInherited(l) })
		if err != nil {
			return err
		}
		inherited := slices.DeleteFunc(slices.Clone(held), func(l control.Lock) bool { return !isInherited(l) })
		locks = append(locksToRetry(held, locks, missed), inherited...)
	}
}

// An heirFinder recognizes a lock that is listed under another PID, because its process has exited and
// left the descriptor to a child.
type heirFinder struct {
	others []control.Lock // listed, but not to be revoked
}

func newHeirFinder(listed, chosen []control.Lock) heirFinder {
	isChosen := make(map[string]bool)
	for _, l := range chosen {
		isChosen[l.HolderName()] = true
	}
	return heirFinder{others: slices.DeleteFunc(listed, func(l control.Lock) bool { return isChosen[l.HolderName()] })}
}

// isInherited reports whether l is one of the missed locks, and cannot be one of the others.
func (f heirFinder) isInherited(l control.Lock, missed map[string][]control.Lock) bool {
	isSameGrant := func(old control.Lock) bool {
		return old.Host == l.Host && old.Mode == l.Mode && old.Range == l.Range && old.Fields.Get("token") == l.Fields.Get("token") &&
			old.Since.Sub(l.Since).Abs() <= clockJitter
	}
	if len(missed[l.HolderName()]) > 0 || slices.ContainsFunc(f.others, isSameGrant) {
		return false
	}
	for _, locks := range missed {
		if slices.ContainsFunc(locks, isSameGrant) {
			return true
		}
	}
	return false
}

// shouldRevokeUntilGone reports whether err, the result of revokeLock, calls for revoking l
// until it is gone. A keyed lock or a hold that is missing from .lockfs/held may only have changed
// its name.
func shouldRevokeUntilGone(l control.Lock, err error) bool {
	if err == errSessionExpired || errors.Is(err, unix.EINPROGRESS) {
		return true
	}
	return errors.Is(err, os.ErrNotExist) && (l.HasKey() || l.IsHold())
}

// findHolders returns the locks that are held on the resource and for which isMeant returns true. It
// fails on a partitioned host, whose listing says nothing about who holds the lock.
//
// An empty listing can be misleading. The file system may have been unmounted, or a lock may have
// been between two holders. If findHolders finds nothing, it therefore checks that the daemon is
// running, and lists the locks once more.
func (r resource) findHolders(isMeant func(control.Lock) bool) ([]control.Lock, error) {
	if fault := r.mount.DescribeStaleView(); fault != "" {
		return nil, &exit.Error{Op: "revoke", Path: "/" + r.path, What: fault, Do: "run the command on another host", Code: exit.Lost}
	}
	for range 2 {
		held, err := r.holders()
		if err != nil {
			return nil, exit.Of("revoke", "/"+r.path, err)
		}
		if held = slices.DeleteFunc(held, func(l control.Lock) bool { return !isMeant(l) }); len(held) > 0 {
			return held, nil
		}
		if _, err := r.mount.Status("revoke"); errors.Is(err, os.ErrNotExist) {
			return nil, exit.Of("revoke", "/"+r.path, unix.ENOTCONN)
		} else if err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// locksToRetry picks the held locks that revokeLocks must try to revoke again. The tried argument
// lists the locks of the previous attempt. The missed argument lists, by process, those that had
// vanished from .lockfs/held.
//
// Only processes with a missed lock are considered. Any lock that they have acquired since then is
// left alone. However, a lock in a different mode is assumed to be the missed lock after a
// conversion, and is retried.
func locksToRetry(held, tried []control.Lock, missed map[string][]control.Lock) []control.Lock {
	newest := make(map[string]time.Time)
	for _, l := range tried {
		if name := l.HolderName(); l.Since.After(newest[name]) {
			newest[name] = l.Since
		}
	}
	return slices.DeleteFunc(held, func(l control.Lock) bool {
		ofProcess := missed[l.HolderName()]
		if len(ofProcess) == 0 {
			return true
		}
		isConverted := ofProcess[0].Mode != l.Mode
		return !isConverted && l.Since.After(newest[l.HolderName()].Add(clockJitter))
	})
}

// clockJitter is how much the reported time of the same grant may differ between two listings.
const clockJitter = time.Millisecond

// errSessionExpired means that a lock's entry disappeared while its host was unreachable,
// presumably because the host's session expired.
var errSessionExpired = fmt.Errorf("the session of its host has ended: %w", os.ErrNotExist)

// revokeTimeout limits how long revoke waits for an unreachable host's session to expire, or for
// the holder of a keyed lock to release it.
const revokeTimeout = time.Minute

// revokeLock revokes one lock, and retries for up to revokeTimeout while the holder's host is
// unreachable. It returns nil once the holder has lost the lock. If the lock's file in .lockfs/held
// is already gone, the error matches os.ErrNotExist.
func revokeLock(log io.Writer, revoke func(control.Lock) error, l control.Lock) error {
	for begin, waits := time.Now(), false; ; waits = true {
		err := revoke(l)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, os.ErrNotExist) && waits:
			return errSessionExpired
		case errors.Is(err, os.ErrNotExist):
			return err
		case errors.Is(err, os.ErrPermission):
			return &exit.Error{Op: "revoke", Path: l.Path, What: "no permission", Code: exit.Refused, Err: err,
				Do: "only root, the daemon's user and the file's owner can revoke a lock, and only root can revoke another user's fenced lock"}
		case !errors.Is(err, unix.EHOSTUNREACH):
			return exit.Of("revoke", l.Path, err)
		case time.Since(begin) > revokeTimeout:
			return &exit.Error{Op: "revoke", Path: l.Path, What: l.Host + " is not responding, and its session has not expired",
				Do: "see lockfs hosts", Code: exit.Unavailable, Err: err}
		}

		if !waits {
			output.Linef(log, "lockfs: revoke %s: %s is not responding; waiting for its session to expire", l.Path,
				l.Host)
		}
		time.Sleep(revokeInterval)
	}
}

// revokeUntilGone keeps revoking a lock until it is gone. It looks the lock up each time, because
// the lock's name in .lockfs/held can change.
//
// Revoking a keyed lock only asks its holder to release it. The holder may be unreachable, or may
// take longer than revokeTimeout. In that case revokeUntilGone removes the lock if force is set,
// and fails otherwise.
func (r resource) revokeUntilGone(log io.Writer, revoker *control.Revoker, l control.Lock, force bool) error {
	for begin, hasReported := time.Now(), false; ; time.Sleep(revokeInterval) {
		held, err := r.findHolders(l.IsSameLock)
		if len(held) == 0 {
			return err
		}

		l = held[0]
		isAsked := l.HasKey() && l.NoteSuffix() != "" // a requested revocation sets the note
		isLate := time.Since(begin) > revokeTimeout
		isUnresponsive := isAsked && (l.IsOrphan() || isLate)
		revoke := revoker.Revoke
		e := &exit.Error{Op: "revoke", Path: l.Path, Code: exit.Unavailable,
			Do: "the command is terminated as soon as lockfs run learns of this; if you know that it is dead, pass --force"}
		switch {
		case force && isUnresponsive:
			revoke = revoker.RevokeByForce
		case isAsked && l.IsOrphan():
			e.What = fmt.Sprintf("%s is not responding, and its command may still be running, so the lock is kept for another %s",
				l.HolderName(), l.TimeLeft(time.Now()))
			return e
		case isAsked && isLate:
			e.What = l.HolderName() + " has not released the lock within a minute"
			return e
		case isLate && time.Since(begin) > 2*revokeTimeout:
			e.What = l.HolderName() + " still holds the lock"
			e.Do = "try again"
			return e
		case isAsked && !hasReported:
			output.Linef(log, "lockfs: revoke %s: waiting for %s to terminate its command", l.Path, l.HolderName())
			hasReported = true
		}

		if err := revokeLock(log, revoke, l); !errors.Is(err, unix.EINPROGRESS) && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
}

// revokeInterval is the delay between attempts to revoke the same lock.
const revokeInterval = 500 * time.Millisecond
