package run

import (
	"errors"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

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
and locks a directory with everything below it. It requires read and write permission.

If you already have a hold on PATH from this host, hold replaces its expiry time and note. --release
releases your hold from any host and leaves the value valid. Use lockfs revoke to remove another
user's hold, and lockfs run --adopt --persistent to run a command under a hold.

A hold never expires early, but it can expire late if all hosts were down in the meantime.`

// holdJob stands for the process of a hold in listings.
const holdJob = "hold"

// holdOptions are the parsed flags of `lockfs hold`.
type holdOptions struct {
	options
	length  time.Duration // --for
	until   time.Time
	note    string
	release bool
}

// HoldCommand returns `lockfs hold`.
func HoldCommand() *cobra.Command {
	o := &holdOptions{options: options{commandName: "hold"}}
	cmd := &cobra.Command{
		Use: `hold PATH [--for DURATION | --until TIME] [--note TEXT] [FLAGS]
  lockfs hold --release PATH`,
		Short: "hold a lock without a process, with an expiry time and a note",
		Long:  holdHelp,
		Example: `  lockfs hold /locks/deploy --for 4h --note 'release freeze'
  lockfs hold /locks/bench --until 18:00
  lockfs hold --release /locks/deploy`,
		Annotations: map[string]string{"exit": `  0    the hold was taken or released
  1    the lock was not granted in time (or the code set with -E)
  64   usage error
  65   no permission, your hold has a different mode, or the format level is too low
  66   PATH cannot be opened, or you have no hold on it to release
  69   PATH is not in a lockfs mount
  73   PATH cannot be created
  74   the cluster has no quorum`},
		RunE: func(cmd *cobra.Command, args []string) error {
			others := cmd.Flags().NFlag()
			if cmd.Flags().Changed("quiet") {
				others--
			}
			switch {
			case len(args) != 1 || args[0] == "":
				return exit.Usagef("hold", "expected one PATH; quote a note that contains spaces")
			case o.release && others > 1:
				return exit.Usagef("hold", "--release takes only PATH")
			case o.length != 0 && !o.until.IsZero():
				return exit.Usagef("hold", "pass either --for or --until, not both")
			case len(o.note) > ioc.MaxNote:
				return exit.Usagef("hold", "the note has %d bytes, and the limit is %d", len(o.note), ioc.MaxNote)
			}
			err := o.run(cmd.OutOrStdout(), args[0])
			if e, ok := errors.AsType[*exit.Error](err); ok {
				e.Op = "hold"
			}
			return err
		},
	}
	f := cmd.Flags()
	f.Func("for", "release the lock `DURATION` after it is granted: 90m, 4h, 2d", o.setLength)
	f.Func("until", "release the lock at `TIME`: 18:00, 2027-01-04, or \"2027-01-04 09:00\"", o.setUntil)
	f.StringVar(&o.note, "note", "", "show `TEXT` with the lock; at most 256 bytes")
	f.BoolVar(&o.release, "release", false, "release your hold")
	f.VarPF(fixedMode{&o.options, queue.PR}, "shared", "s", "take a shared lock (PR) instead of EX").NoOptDefVal = "true"
	o.waiting.Register(f)
	f.BoolVarP(&o.quiet, "quiet", "q", false, "print only errors")
	return cmd
}

func (o *holdOptions) setLength(text string) (err error) {
	if o.length, err = duration.Parse(text); err == nil && (o.length <= 0 || o.length > ioc.MaxTime) {
		return errors.New("expected more than 0 and at most ten years")
	}
	return err
}

func (o *holdOptions) setUntil(text string) error {
	until, ok := input.FutureTime(strings.TrimSpace(text), time.Now())
	if left := time.Until(until); !ok || left <= 0 || left > ioc.MaxTime {
		return errors.New("expected a time within the next ten years, such as 18:00, 2027-01-04 or \"2027-01-04 09:00\"")
	}
	o.until = until
	return nil
}

// timeLeft returns the time of a hold that begins now, or 0 if it has no end.
func (o *holdOptions) timeLeft() time.Duration {
	if o.until.IsZero() {
		return o.length
	}
	return max(time.Until(o.until), 1)
}

func (o *holdOptions) run(stdout io.Writer, path string) error {
	file, err := lockFileOf(path)
	if err != nil {
		return err
	}
	if err := checkTermsLevel(file); err != nil {
		return err
	}
	process.DeclareJob(holdJob)
	fd, err := o.reclaim(file)
	switch {
	case !o.release && (errors.Is(err, unix.ENOKEY) || errors.Is(err, unix.ENOENT)):
		fd, err = o.awaitLock(path)
	case err != nil:
		err = o.reclaimError(path, file, err)
	}
	if err != nil {
		return err
	}
	// Unlike a close, this waits for the daemon. If it fails, the exit leaves the lock just as well.
	defer func() { _ = ioc.Release(fd) }()
	if _, err := WithSignalsBlocked(func() (any, error) { return nil, o.apply(fd) }); err != nil {
		return termsError(path, err)
	}
	if o.quiet || o.release {
		return nil
	}
	end := "you release it"
	if left := o.timeLeft(); left != 0 {
		end = time.Now().Add(left).Round(time.Second).Format(time.DateTime + " MST")
	}
	output.Linef(stdout, "%s is held %v until %s", path, o.requestedMode(), end)
	return nil
}

// errOtherMode says that the caller's hold does not have the requested mode.
var errOtherMode = errors.New("you already hold it in a different mode")

// reclaim returns a descriptor that has the caller's hold. The error is ENOKEY if there is none. Only
// --release takes a hold from another host, because that may belong to another job of the same user.
func (o *holdOptions) reclaim(file string) (int, error) {
	fd, err := openWithoutLock(file)
	if err != nil {
		return -1, err
	}
	op := ioc.ReclaimLocalHold
	if o.release {
		op = ioc.Reclaim
	}
	held, err := WithSignalsBlocked(func() (ioc.Token, error) {
		if _, err := ioc.CallTerms(fd, ioc.Terms{Op: op}); err != nil {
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
	return fd, err
}

// awaitLock returns a descriptor with a new lock. It does not wait beyond --until.
func (o *holdOptions) awaitLock(path string) (int, error) {
	if !o.until.IsZero() && (o.waiting.Limit == 0 || o.waiting.Limit > o.until.Sub(began)) {
		o.waiting.Limit = o.until.Sub(began)
	}
	h, err := o.acquireLock(path)
	return h.fd, err
}

// apply decides what becomes of a held lock when its descriptor lets go of it.
func (o *holdOptions) apply(fd int) error {
	if o.release {
		return ioc.EndPersistence(fd)
	}
	_, err := ioc.CallTerms(fd, ioc.Terms{Op: ioc.SetTerms, Time: o.timeLeft(), Note: o.note})
	return err
}

// reclaimError explains an error of reclaim.
func (o *holdOptions) reclaimError(path, file string, err error) error {
	switch {
	case errors.Is(err, unix.ENOKEY):
		e := &exit.Error{Path: path, What: "you have no hold on it", Do: "it may have expired; see lockfs why", Code: exit.NoInput}
		if other := describeTermsAround(file, nil); other != "" {
			e.Do = other + "; lockfs revoke ends the lock of another user"
		}
		return e
	case errors.Is(err, errOtherMode):
		return &exit.Error{Path: path, What: err.Error(), Do: "release that hold first", Code: exit.Refused}
	case errors.Is(err, unix.EAGAIN):
		return &exit.Error{Path: path, What: "a command has adopted your hold", Do: "try again when it has finished",
			Code: int(o.waiting.ConflictCode), Err: err}
	case isFileError(err) && !errors.Is(err, lockfile.ErrView):
		return fileError(path, err)
	}
	return termsError(path, err)
}
