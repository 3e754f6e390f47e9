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

const holdHelp = `hold takes the lock on PATH and exits. The lock stays without a process, through reboots too, until
its time is over or you release it. Everybody who waits for the lock or lists it sees your user
name, the note and the time left. Like lockfs run, hold waits for the lock, creates PATH if it is
missing, and locks a directory with everything below it. It needs read and write permission.

If you already have a hold on PATH from this host, hold replaces its end and its note. --release
ends your hold from any host, and leaves the value valid. Use lockfs revoke for the hold of another
user, and lockfs run --adopt --persistent to run a command under a hold.

A hold never ends early. It can end late if all hosts were down in the meantime.`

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
		Short: "hold a lock without a process, for a time and with a note",
		Long:  holdHelp,
		Example: `  lockfs hold /locks/deploy --for 4h --note 'release freeze'
  lockfs hold /locks/bench --until 18:00
  lockfs hold --release /locks/deploy`,
		Annotations: map[string]string{"exit": `  0    PATH is held, or released
  1    the lock was not granted in time (or the code of -E)
  64   wrong usage
  65   no permission, your hold has another mode, or the format level is too low
  66   PATH cannot be opened, or you have no hold on it to release
  69   PATH is not in a lockfs mount
  73   PATH cannot be created
  74   the cluster has no majority`},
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
		return errors.New("expected a time within the next ten years, as 18:00, 2027-01-04 or \"2027-01-04 09:00\"")
	}
	o.until = until
	return nil
}

// terms returns the terms of a hold that begins now.
func (o *holdOptions) terms(op ioc.TermsOp) ioc.Terms {
	t := ioc.Terms{Op: op, Mode: uint32(o.requestedMode()), Time: o.length, Note: o.note}
	if !o.until.IsZero() {
		t.Time = max(time.Until(o.until), 1)
	}
	return t
}

func (o *holdOptions) run(stdout io.Writer, path string) error {
	file, err := lockFileOf(path)
	if err != nil {
		return err
	}
	if o.release {
		return o.releaseHold(path, file)
	}
	if err := checkTermsLevel(file); err != nil {
		return err
	}
	err = callOnFile(file, o.terms(ioc.ChangeHold))
	switch {
	case errors.Is(err, unix.ENOKEY), errors.Is(err, unix.ENOENT):
		err = o.takeHold(path)
	case errors.Is(err, unix.EINVAL):
		err = &exit.Error{Path: path, What: "you already hold it in another mode", Do: "release that hold first", Code: exit.Refused}
	case err != nil:
		err = o.holdError(path, err)
	}
	if err != nil || o.quiet {
		return err
	}
	end := "you release it"
	if length := o.terms(0).Time; length != 0 {
		end = time.Now().Add(length).Round(time.Second).Format(time.DateTime + " MST")
	}
	output.Linef(stdout, "%s is held %v until %s", path, o.requestedMode(), end)
	return nil
}

// takeHold waits for the lock, and leaves it as a hold.
func (o *holdOptions) takeHold(path string) error {
	process.DeclareJob(holdJob)
	if !o.until.IsZero() && (o.waiting.Limit == 0 || o.waiting.Limit > o.until.Sub(began)) {
		o.waiting.Limit = o.until.Sub(began)
	}
	h, err := o.acquireLock(path)
	if err != nil {
		return err
	}
	_, err = WithSignalsBlocked(func() (ioc.Terms, error) { return ioc.CallTerms(h.fd, o.terms(ioc.SetTerms)) })
	if err != nil {
		return termsError(path, err)
	}
	// Unlike a close, this waits for the daemon. If it fails, the exit leaves the lock just as well.
	_ = ioc.Release(h.fd)
	return nil
}

func (o *holdOptions) releaseHold(path, file string) error {
	err := callOnFile(file, ioc.Terms{Op: ioc.ReleaseHold})
	if errors.Is(err, unix.ENOKEY) {
		e := &exit.Error{Path: path, What: "you have no hold on it", Do: "it may have expired; see lockfs why", Code: exit.NoInput}
		if other := describeTermsAround(file, nil); other != "" {
			e.Do = other + "; lockfs revoke ends the lock of another user"
		}
		return e
	}
	if err != nil {
		return o.holdError(path, err)
	}
	return nil
}

// holdError returns the error for a hold that could not be changed or released.
func (o *holdOptions) holdError(path string, err error) error {
	switch {
	case errors.Is(err, unix.EAGAIN):
		return &exit.Error{Path: path, What: "a command has adopted your hold", Do: "try again when it has finished",
			Code: int(o.waiting.ConflictCode), Err: err}
	case isFileError(err) && !errors.Is(err, lockfile.ErrView):
		return fileError(path, err)
	}
	return termsError(path, err)
}

// callOnFile carries out an operation through a descriptor without a lock.
func callOnFile(file string, t ioc.Terms) error {
	fd, err := openWithoutLock(file)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	_, err = WithSignalsBlocked(func() (ioc.Terms, error) { return ioc.CallTerms(fd, t) })
	return err
}
