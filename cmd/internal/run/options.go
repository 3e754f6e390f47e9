package run

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

// options are the parsed flags of `lockfs run`.
type options struct {
	commandName string // for messages: "run", "hold", or the caller of JoinOrLock

	mode        queue.Mode
	hasModeFlag bool // -m was given
	unlock      bool
	waitFlags   WaitFlags
	request     RequestFlags
	owner       holdOwner
	ttl         time.Duration
	slots       int // --slots; 0 if it is not given

	// releasesOnSuccess is set for --adopt with a command and without --persistent. The lock then
	// stays persistent while the command runs, so that no failure can free it.
	releasesOnSuccess bool

	schedule      schedule
	outage        outageTolerance
	supervised    supervise.Job // the command, once it is being executed
	isQuietIfBusy bool          // the caller, not requestError, reports a busy lock

	hasWarnedOfKey bool // see warnOfUnescapedKey

	reentrant bool
	byteRange byteRange

	closeInChild       bool // -o
	terminatesChildren bool
	noFork             bool     // -F
	shell              []string // the command line for -c, or nil
	verbose            bool
	quiet              bool

	onLoss     unix.Signal // 0 for --on-loss ignore
	grace      time.Duration
	hasGrace   bool // --grace was given
	onBlocking unix.Signal

	cancellation
}

// setShellCommand sets the command string for -c.
func (o *options) setShellCommand(command string) {
	o.shell = []string{shellPath(), "-c", command}
}

// parseArguments validates the flags and returns the command to run, which is either the arguments
// after PATH or a shell invocation for -c. It returns nil if args[0] is a descriptor number.
func (o *options) parseArguments(args []string) ([]string, error) {
	if err := o.checkPersistence(); err != nil {
		return nil, err
	}

	rest := args[1:]
	if len(rest) > 0 && (rest[0] == "-c" || rest[0] == "--command") {
		if len(rest) != 2 {
			return nil, exit.Usagef("run", "-c requires exactly one command argument")
		}
		o.setShellCommand(rest[1])
		rest = nil
	}
	if len(rest) > 0 && rest[0] == "--" {
		rest = rest[1:]
	}

	hasCommand := o.shell != nil || len(rest) > 0
	if err := o.checkAdoption(hasCommand); err != nil {
		return nil, err
	}
	if err := o.checkMaxOutage(hasCommand); err != nil {
		return nil, err
	}
	if err := o.checkSchedule(hasCommand); err != nil {
		return nil, err
	}

	if o.shell != nil && len(rest) > 0 {
		return nil, exit.Usagef("run", "pass either -c or CMD, not both")
	}
	if err := o.checkFlagConflicts(hasCommand); err != nil {
		return nil, err
	}

	_, err := strconv.Atoi(strings.TrimSpace(args[0]))
	isNumber := err == nil
	switch {
	case o.shell != nil:
		return o.shell, nil
	case len(rest) > 0:
		return rest, nil
	case !isNumber:
		return nil, exit.Usagef("run", "CMD is missing, and %q is not the number of a descriptor", args[0])
	}
	return nil, nil
}

// checkFlagConflicts rejects flags that conflict with each other, lack the command that they need,
// or are out of range.
func (o *options) checkFlagConflicts(hasCommand bool) error {
	switch {
	case o.closeInChild && o.noFork:
		return exit.Usagef("run", "the --no-fork and --close options are incompatible")
	case o.noFork && o.onBlocking != 0:
		return exit.Usagef("run", "--no-fork leaves no process to send the --on-blocking signal: omit one of them")
	case o.terminatesChildren && (o.noFork || o.unlock):
		return exit.Usagef("run", "--no-fork and -u leave no process to carry out --end-children: omit one of them")
	case o.slots > 0 && (!o.isAlwaysExclusive() || o.unlock):
		return exit.Usagef("run", "a slot is always locked in EX: omit other modes, -u, --expedite, --altpr and --altcw")
	case o.slots > 0 && !hasCommand:
		return exit.Usagef("run", "CMD is missing")
	case o.reentrant && o.slots > 0:
		return exit.Usagef("run", "a slot cannot be joined: omit --reentrant or --slots")
	case o.reentrant && !hasCommand:
		return exit.Usagef("run", "--reentrant needs PATH and CMD")
	case o.byteRange.isWanted && !o.suitsByteRange():
		return exit.Usagef("run", "--fcntl, --start and --length can be combined only with the options of flock(1), --on-loss, --grace and --end-children")
	case o.grace < 0 || o.ttl < 0:
		return exit.Usagef("run", "--grace and --ttl must not be negative")
	}
	return nil
}

// isAlwaysExclusive reports whether the request is for EX, without any flag that is meant for
// another mode.
func (o *options) isAlwaysExclusive() bool {
	return o.requestedMode() == queue.EX && o.request.Bits()&flagsRefusedForSlots == 0
}

// requestedMode returns the mode to request, by default EX.
func (o *options) requestedMode() queue.Mode {
	if o.mode == queue.None {
		return queue.EX
	}
	return o.mode
}

// lockRequest returns the lock request that the flags describe.
func (o *options) lockRequest() ioc.Request {
	r := ioc.Request{Mode: uint32(o.requestedMode()), Flags: o.request.Bits(), Wait: o.waitFlags.remaining(), TTL: o.ttl}
	if !o.schedule.period.IsZero() && !o.noFork {
		r.Flags |= ioc.IvClose // if the run records no result, it counts as interrupted
	}
	if o.releasesOnSuccess {
		r.Flags |= ioc.Persistent
	}
	if o.waitFlags.NoWait {
		r.Flags, r.Wait = r.Flags|ioc.NoQueue, 0
	}
	return r
}

// setMode sets the lock mode. Among -s, -x and -u, the last one wins, as in flock(1). Once -m has
// been given, conflicting modes are an error.
func (o *options) setMode(m queue.Mode) error {
	if o.hasModeFlag && o.mode != queue.None && o.mode != m {
		return fmt.Errorf("the mode is already %v", o.mode)
	}
	o.mode, o.unlock = m, o.unlock && o.hasModeFlag
	return nil
}

// flagsRefusedForSlots are the request flags that involve modes other than EX, and so cannot be
// used with --slots or --once-per.
const flagsRefusedForSlots = ioc.Expedite | ioc.AltPR | ioc.AltCW
