package run

import (
	"cmp"
	"errors"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

const holdHelp = `hold takes the lock on PATH and exits. The lock stays held without a process, even across reboots,
until it expires or you release it. Anyone who waits for the lock or lists it sees your user name,
the note and the time left. Like lockfs run, hold waits for the lock, creates PATH if it is missing,
and locks a directory with everything below it. A PATH that ends with a slash is created as a
directory, which stays when the hold ends. hold requires read and write permission.

A second hold waits for the first, even if the same user has taken it. To replace the expiry time
and the note of your hold, pass --extend on the host that took it. hold warns if that shortens the
hold or drops its end or note. --release works on any host, and leaves the value valid.

Pass --owner or set LOCKFS_OWNER to tell apart the jobs or people that share an account, as on a CI
runner or under sudo. Only the same user with the same owner can then extend, release or adopt the
hold, from any host, and repeating hold replaces it. An owner is a label of up to 64 printable
bytes, not a credential. sudo drops LOCKFS_OWNER, so pass the flag there.

Use lockfs revoke to remove someone else's hold, and lockfs run --adopt --persistent to run a
command under your own.

A hold never expires early, but it can expire late if all hosts were down in the meantime.`

// holdJob is the job name that listings show for a hold.
const holdJob = "hold"

// holdOptions are the parsed flags of `lockfs hold`.
type holdOptions struct {
	options
	length  time.Duration // --for
	until   time.Time
	note    string
	extend  bool
	release bool

	// unconfirmed is a lock that this process has tried to turn into a new hold, without learning
	// whether that succeeded. A retry must not wait for it. It is nil if there is none.
	unconfirmed *acquiredLock
}

// HoldCommand returns `lockfs hold`.
func HoldCommand() *cobra.Command {
	o := &holdOptions{options: options{commandName: "hold"}}
	cmd := &cobra.Command{
		Use: `hold PATH [--for DURATION | --until TIME] [--note TEXT] [--owner NAME] [FLAGS]
  lockfs hold --extend PATH [--for DURATION | --until TIME] [--note TEXT] [--owner NAME]
  lockfs hold --release PATH [--owner NAME]`,
		Short: "hold a lock without a process, with an expiry time and a note",
		Long:  holdHelp,
		Example: `  lockfs hold /locks/deploy --for 4h --note 'release freeze'
  lockfs hold /locks/bench --until 18:00 --owner alice
  lockfs hold --extend /locks/deploy --for 8h --note 'release freeze'
  lockfs hold --release /locks/deploy`,
		Annotations: map[string]string{"exit": `  0    the hold was taken, extended or released
  1    the lock was not granted in time (or the code set with -E)
  64   usage error
  65   no permission, or your hold has a different mode
  66   PATH cannot be opened, or you have no hold on it to extend or release
  69   PATH is not in a lockfs mount
  73   PATH cannot be created
  74   the cluster has no quorum`},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.check(cmd, args); err != nil {
				return err
			}
			var err error
			if o.release {
				err = o.releaseHold(args[0])
			} else {
				o.limitWait()
				err = o.retryThroughOutage(args[0], func() error { return o.takeHold(cmd.OutOrStdout(), args[0]) })
			}
			if e, ok := errors.AsType[*exit.Error](err); ok {
				e.Op = "hold"
			}
			return err
		},
	}

	f := cmd.Flags()
	f.Func("for", "release the lock `DURATION` after it is granted: 90m, 4h, 2d", o.setLength)
	f.Func("until", "release the lock at `TIME`: 18:00, 2027-01-04, or \"2027-01-04 09:00\"", o.setUntil)
	f.StringVar(&o.note, "note", "", "show `TEXT` with the lock; at most 256 bytes, shared with the owner")
	o.owner.register(f, "tell your holds from others of the same user by `NAME`")
	f.BoolVar(&o.extend, "extend", false, "replace the expiry time and the note of your hold; fail if you have none")
	f.BoolVar(&o.release, "release", false, "release your hold")
	f.VarPF(fixedMode{&o.options, queue.PR}, "shared", "s", "take a shared lock (PR) instead of EX").NoOptDefVal = "true"
	o.waitFlags.Register(f)
	f.BoolVarP(&o.quiet, "quiet", "q", false, "print only errors")
	return cmd
}

func (o *holdOptions) check(cmd *cobra.Command, args []string) error {
	others := cmd.Flags().NFlag()
	for _, name := range []string{"release", "quiet", "owner"} {
		if cmd.Flags().Changed(name) {
			others--
		}
	}
	if err := o.owner.check("hold"); err != nil {
		return err
	}
	switch excess := len(o.owner.label(o.note)) - ioc.MaxNote; {
	case len(args) != 1 || args[0] == "":
		return exit.Usagef("hold", "expected one PATH; quote a note that contains spaces")
	case o.release && others > 0:
		return exit.Usagef("hold", "--release takes only PATH and --owner")
	case o.length != 0 && !o.until.IsZero():
		return exit.Usagef("hold", "pass either --for or --until, not both")
	case excess > 0:
		return exit.Usagef("hold", "the note is %d bytes long; the limit is %d", len(o.note), len(o.note)-excess)
	}
	return nil
}

func (o *holdOptions) setLength(text string) (err error) {
	o.length, err = duration.Parse(text)
	if err == nil && (o.length <= 0 || o.length > ioc.MaxTime) {
		return errors.New("expected more than 0 and at most ten years")
	}
	return err
}

func (o *holdOptions) setUntil(text string) error {
	if _, err := input.ZoneFrom("TZ"); err != nil { // Go would take the time for UTC
		return err
	}
	until, ok := input.FutureTime(strings.TrimSpace(text), time.Now())
	if left := time.Until(until); !ok || left <= 0 || left > ioc.MaxTime {
		return errors.New("expected a time within the next ten years, such as 18:00, 2027-01-04 or \"2027-01-04 09:00\"")
	}
	o.until = until
	return nil
}

// timeLeft returns the duration of a hold that starts now, or 0 if it never expires.
func (o *holdOptions) timeLeft() time.Duration {
	if o.until.IsZero() {
		return o.length
	}
	return max(time.Until(o.until), 1)
}

// limitWait shortens the wait timeout so that the command does not wait past --until.
func (o *holdOptions) limitWait() {
	if !o.until.IsZero() && (o.waitFlags.Limit == 0 || o.waitFlags.Limit > o.until.Sub(commandStart)) {
		o.waitFlags.Limit = o.until.Sub(commandStart)
	}
}

// holdFileOf returns the lock file for path. As a side effect, it sets the name that lock listings
// show for this process to "hold".
func holdFileOf(path string) (string, error) {
	process.DeclareJob(holdJob)
	return lockFileOf(path)
}

// takeHold takes a new hold, or replaces the duration and note of the caller's existing one.
func (o *holdOptions) takeHold(stdout io.Writer, path string) error {
	if o.extend {
		return o.holdPath(stdout, path, path)
	}
	return o.withDirectory(path, func(target string) error { return o.holdPath(stdout, path, target) })
}

// holdPath does the work of takeHold. It locks target, and uses path in messages.
func (o *holdOptions) holdPath(stdout io.Writer, path, target string) error {
	file, err := holdFileOf(target)
	if err != nil {
		return err
	}
	if err := checkKeyName(file); err != nil {
		return err
	}
	// Fail early if the lease has expired, because a reclaim would then wait for the daemon's
	// timeout regardless of -n or -w.
	if err := lockfile.CheckMounted(file); isCutOff(err) {
		return exit.Of("hold", path, err)
	}

	loss := ""
	h, isReclaimed, err := o.reclaimOrAwait(path, target, file)
	if err == nil {
		defer releaseAndClose(h.fd)
	}
	switch {
	case hasBecomeHold(o.unconfirmed, file): // the attempt before the outage has succeeded after all
	case err != nil:
		return err
	case isReclaimed:
		loss = o.describeReplacedHold(file)
		fallthrough
	default:
		if err := o.setHoldOptions(h); err != nil {
			return holdError(path, err)
		}
	}

	if o.quiet {
		return nil
	}
	if loss != "" {
		output.Linef(os.Stderr, "lockfs: hold %s: replaced %s", path, loss)
	}
	end := "you release it"
	if left := o.timeLeft(); left != 0 {
		end = time.Now().Add(left).Round(time.Second).Format(time.DateTime + " MST")
	}
	output.Linef(stdout, "%s is held %v until %s", path, o.requestedMode(), end)
	return nil
}

// setHoldOptions turns h into a hold, or replaces the options of the hold that it is.
func (o *holdOptions) setHoldOptions(h acquiredLock) error {
	_, err := WithSignalsBlocked(func() (any, error) {
		return nil, o.owner.callHoldOp(h.fd, ioc.Terms{Op: ioc.SetTerms, Time: o.timeLeft(), Note: o.note})
	})
	if err != nil && !o.mayReplaceHold() {
		o.unconfirmed = &h
	}
	return err
}

// mayReplaceHold reports whether an existing hold of the user counts as the caller's. Otherwise, it
// may belong to an unrelated job of the same account.
func (o *holdOptions) mayReplaceHold() bool { return o.extend || o.owner.name != "" }

// hasBecomeHold reports whether a lock of this process, which may be nil, is listed as a hold. A
// shared lock has no token, so it is recognized by its process.
func hasBecomeHold(h *acquiredLock, file string) bool {
	if h == nil {
		return false
	}
	_, isFound := findUsersHold(file, func(m control.Mount, l control.Lock) bool {
		if l.Mode.Writes() {
			return l.Fields.Get("token") == strconv.FormatUint(h.token, 10)
		}
		return l.PID == os.Getpid() && isOwnHost(m, l.Host)
	})
	return isFound
}

// releaseHold releases the caller's hold. If an owner is set, it releases all of that owner's
// shared holds, because parallel jobs with the same owner may each have taken one.
func (o *holdOptions) releaseHold(path string) error {
	file, err := holdFileOf(path)
	if err != nil {
		return err
	}
	for isFirst := true; ; isFirst = false {
		fd, mode, err := o.reclaimInTurn(file)
		if !isFirst && isNoHold(err) {
			return nil
		} else if err != nil {
			control.NoteKeyFile("hold", file)
			return o.reclaimError(path, file, err)
		}
		err = endPersistence(fd)
		releaseAndClose(fd)
		if err != nil {
			return holdError(path, err)
		} else if mode.Writes() || o.owner.name == "" {
			return nil
		}
	}
}

// releaseAndClose releases fd's lock and then closes fd. Unlike a plain close, releaseAndClose
// waits until the daemon has processed the release.
func releaseAndClose(fd int) {
	_ = ioc.Release(fd) // if this fails, the close releases the lock
	unix.Close(fd)
}

// isNoHold reports whether err means that holdOptions.reclaim found no hold.
func isNoHold(err error) bool { return errors.Is(err, unix.ENOKEY) || errors.Is(err, unix.ENOENT) }

// reclaim attaches the user's existing hold to a new descriptor, and returns that descriptor and
// the hold's mode.
//
// By default it considers only holds that were taken on this host, because a hold from another host
// may belong to a different script of the same user. It considers every host if an owner is set
// (--owner or LOCKFS_OWNER), or if the user passed --release.
func (o *holdOptions) reclaim(file string) (int, queue.Mode, error) {
	fd, err := openWithoutLock(file)
	if err != nil {
		return -1, queue.None, err
	}
	op := ioc.ReclaimLocalHold
	if o.release || o.owner.name != "" {
		op = ioc.Reclaim
	}
	held, err := WithSignalsBlocked(func() (ioc.Token, error) {
		if err := o.owner.callHoldOp(fd, ioc.Terms{Op: op}); err != nil {
			return ioc.Token{}, err
		}
		return ioc.TokenOf(fd)
	})
	if err == nil && !o.release && queue.Mode(held.Mode) != o.requestedMode() {
		err = errOtherMode
	}
	if err != nil {
		unix.Close(fd)
	}
	return fd, queue.Mode(held.Mode), err
}

// holdTurnTimeout is how long `lockfs hold` waits by default for other processes that are changing
// the same hold. There has to be a limit, because the listings cannot always tell such a process
// from a command that has adopted the hold, for example in a container.
const holdTurnTimeout = time.Minute

// reclaimInTurn is like reclaim, but waits while another process is attached to the hold. It waits
// for a command that has adopted the hold only with -w, because that command may be waiting for
// this process.
func (o *holdOptions) reclaimInTurn(file string) (int, queue.Mode, error) {
	for began := time.Now(); ; time.Sleep(retryPause()) {
		fd, mode, err := o.reclaim(file)
		if !errors.Is(err, unix.EAGAIN) || o.waitFlags.NoWait {
			return fd, mode, err
		}
		mayWait := time.Since(commandStart) < o.waitFlags.Limit
		if o.waitFlags.Limit == 0 {
			mayWait = time.Since(began) < holdTurnTimeout && !o.isAdoptedByCommand(file)
		}
		if !mayWait {
			return fd, mode, err
		}
	}
}

// isAdoptedByCommand reports whether the listings show that a program other than `lockfs hold` is
// attached to the caller's hold.
func (o *holdOptions) isAdoptedByCommand(file string) bool {
	_, isAdopted := findUsersHold(file, func(_ control.Mount, l control.Lock) bool {
		isCommand := l.PID != 0 && l.Fields.Get("job") != holdJob
		return isCommand && !l.IsOrphan() && l.HoldOwner() == o.owner.name
	})
	return isAdopted
}

// reclaimOrAwait returns the lock for the hold. It reclaims the caller's existing hold if it may, and
// otherwise requests the lock and waits.
func (o *holdOptions) reclaimOrAwait(path, target, file string) (h acquiredLock, isReclaimed bool, err error) {
	for {
		if o.mayReplaceHold() {
			h.fd, _, err = o.reclaimInTurn(file)
		} else {
			err = cmp.Or(checkReclaimable(file), error(unix.ENOKEY))
		}
		if err == nil {
			return h, true, nil
		} else if o.extend || !isNoHold(err) {
			return h, false, o.reclaimError(path, file, err)
		}

		o.explainOwnHold(path, file)
		stop := o.watchForOwnHold(file)
		h, err = o.acquireLock(target)
		stop()
		if err == nil || !o.hasTimedOut || !o.mayReplaceHold() {
			return h, false, err
		}
	}
}

// checkReclaimable returns an error if a hold on file could not be released through this mount.
func checkReclaimable(file string) error {
	fd, err := openWithoutLock(file)
	if err == nil {
		unix.Close(fd)
	}
	return err
}

// ownHoldInterval is the polling interval of watchForOwnHold.
const ownHoldInterval = time.Second

// watchForOwnHold interrupts the wait for the lock as soon as a hold with the same --owner appears,
// or o.unconfirmed does. The interruption sets o.hasTimedOut.
//
// Processes with the same owner are meant to share one hold. If two of them are waiting and the
// first gets the lock, the second must stop waiting and use that hold.
func (o *holdOptions) watchForOwnHold(file string) (stop func()) {
	if o.owner.name == "" && o.unconfirmed == nil {
		return func() {}
	}
	unconfirmed := o.unconfirmed // the goroutine can outlast this attempt
	isOwnHoldListed := func() bool {
		if o.owner.name == "" {
			return hasBecomeHold(unconfirmed, file)
		}
		_, isFound := findUsersHold(file, func(_ control.Mount, l control.Lock) bool { return l.HoldOwner() == o.owner.name })
		return isFound
	}
	found, done := make(chan time.Time, 1), make(chan struct{})
	o.timeLimit, o.hasTimedOut = found, false
	go func() {
		for {
			select {
			case <-done:
				return
			case now := <-time.After(ownHoldInterval):
				if isOwnHoldListed() {
					found <- now
					return
				}
			}
		}
	}()
	return func() { close(done) }
}
