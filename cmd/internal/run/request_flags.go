package run

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/state"
)

// WaitFlags are the flags that limit the wait for a lock: -n, -w and -E, as in flock(1).
type WaitFlags struct {
	NoWait       bool          // -n, or -w 0
	Limit        time.Duration // -w; 0 means no limit
	ConflictCode uint8         // -E
}

// commandStart is when this lockfs command started. The -w timeout counts from then.
var commandStart = time.Now()

// tryLockTimeout is roughly how long the daemon waits for other hosts to respond to a try-lock.
const tryLockTimeout = 950 * time.Millisecond

// remaining returns how long a request may still wait, or 0 if there is no limit.
func (w WaitFlags) remaining() time.Duration {
	if w.Limit == 0 {
		return 0
	}
	return max(w.Limit-time.Since(commandStart), min(w.Limit, minWait))
}

// tryLockLimit returns tryLockTimeout if -n was passed, and 0 otherwise.
func (w WaitFlags) tryLockLimit() time.Duration {
	if w.NoWait {
		return tryLockTimeout
	}
	return 0
}

// minWait is how long a lock request may still wait if earlier steps have used up the -w timeout.
const minWait = 100 * time.Millisecond

// errNoResponse means that a step before the lock request, such as creating the file, timed out
// under -n or -w.
var errNoResponse = fmt.Errorf("%s: %w", control.NoResponseReason, unix.ETIMEDOUT)

// openWithTimeout calls a function that opens a file, and gives up when the timeout from -n or -w
// expires. A timeout is needed because creating a file involves the cluster and can block. The
// timeout is never shorter than tryLockTimeout. A call that times out keeps running in the
// background.
func (o *options) openWithTimeout(open func() (int, error)) (int, error) {
	if !o.waitFlags.NoWait && o.waitFlags.Limit == 0 {
		return open()
	}
	return callWithTimeout(max(o.waitFlags.remaining(), tryLockTimeout), open)
}

// callWithTimeout calls a function, and returns errNoResponse if it takes longer than the limit.
// The function then keeps running in the background.
func callWithTimeout[T any](limit time.Duration, call func() (T, error)) (none T, err error) {
	var v T
	result := make(chan error, 1)
	go func() {
		var err error
		v, err = call()
		result <- err
	}()
	select {
	case err := <-result:
		return v, err
	case <-time.After(limit):
		return none, errNoResponse
	}
}

// Register adds the flags to fs.
func (w *WaitFlags) Register(fs *pflag.FlagSet) {
	fs.BoolVarP(&w.NoWait, "nonblock", "n", false, "fail immediately instead of waiting")
	fs.BoolVar(&w.NoWait, "nb", false, "the same")
	fs.VarP(waitFlag{w, fs}, "wait", "w", "fail after waiting `SECONDS` (such as 0.5, 5s or 2m)")
	fs.Var(waitFlag{w, fs}, "timeout", "the same")
	fs.Uint8VarP(&w.ConflictCode, "conflict-exit-code", "E", exit.Busy, "exit with `CODE` if the lock is not granted in time")
	fs.Lookup("nb").Hidden = true
	fs.Lookup("timeout").Hidden = true
}

// Error turns a failed lock request into an error with the right message and exit code for the
// subcommand op. If the request failed because the lock was busy, the exit code is w.ConflictCode,
// which the -E flag sets.
func (w WaitFlags) Error(op, path string, err error) error {
	if isBusy(err) {
		gotNoResponse := errors.Is(err, errNoResponse)
		fault := explainRefusal(path, !gotNoResponse && w.NoWait && time.Since(commandStart) > tryLockTimeout)
		if gotNoResponse {
			fault = cmp.Or(fault, control.NoResponseReason)
		}
		if fault != "" {
			output.Linef(os.Stderr, "lockfs: %s %s: not granted: %s", op, path, fault)
			return exit.Status(int(w.ConflictCode))
		}
		if w.ConflictCode != exit.Busy {
			return exit.Status(int(w.ConflictCode))
		}
		if w.NoWait {
			return exit.Status(exit.Busy) // like flock -n, print no message
		}
	}

	e := exit.Of(op, path, err)
	if errors.Is(err, unix.EACCES) {
		e.Do = permissionAdvice(path)
	}
	if errors.Is(err, unix.EINVAL) {
		e.What = "the flags do not apply to this mode, or the descriptor has no lock to convert, or has lost it"
		e.Do = "after a lost lock, open the file again; otherwise see lockfs " + op + " --help"
	}
	return e
}

// isBusy reports whether a request failed, immediately or after its timeout, because someone else
// holds the lock.
func isBusy(err error) bool {
	return errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.ETIMEDOUT) || errors.Is(err, unix.ETXTBSY)
}

// RequestFlags holds the command-line flags that set ioc.Flags on a lock request, such as --nobast.
type RequestFlags struct {
	set [len(requestFlags)]bool
}

var requestFlags = [...]struct {
	bit        ioc.Flags
	name       string
	conversion bool // also applies to conversions
	usage      string
}{

	{ioc.Expedite, "expedite", false, "grant without queuing (NL only)"},
	{ioc.QueCvt, "quecvt", true, "wait behind queued conversions, even if the new mode could be granted"},
	{ioc.HeadQue, "headque", true, "wait at the head of the queue"},
	{ioc.NoDlckWt, "nodlckwt", true, "exclude this wait from deadlock detection"},
	{ioc.NoDlckBlk, "nodlckblk", true, "do not count this lock as a blocker in deadlock detection"},
	{ioc.AltPR, "altpr", true, "take PR if the requested mode cannot be granted immediately"},
	{ioc.AltCW, "altcw", true, "take CW if the requested mode cannot be granted immediately"},
	{ioc.NoBAST, "nobast", true, "do not send blocking notices for this lock"},
	{ioc.Persistent, "persistent", true, "keep the lock as an orphan lock after its process exits"},
	{ioc.Adopt, "adopt", false, "take over an orphan lock of this mode, and release it if CMD succeeds"},
}

// Register adds the flags for a new lock request to fs. If conversion is true, it adds the flags
// for a lock conversion instead.
func (r *RequestFlags) Register(fs *pflag.FlagSet, conversion bool) {
	for i, f := range requestFlags {
		isOffered := f.bit != ioc.QueCvt
		if conversion {
			isOffered = f.conversion
		}
		if !isOffered {
			continue
		}
		fs.BoolVar(&r.set[i], f.name, false, f.usage)
	}
}

// Bits returns the flags that are set.
func (r *RequestFlags) Bits() ioc.Flags {
	var bits ioc.Flags
	for i, set := range r.set {
		if set {
			bits |= requestFlags[i].bit
		}
	}
	return bits
}

// Modes lists the names of the lock modes, for shell completion.
var Modes = []string{"nl", "cr", "cw", "pr", "pw", "ex"}

// permissionAdvice explains why a lock on a file was denied, if the cause is a rule other than the
// ordinary permission bits. Otherwise it returns "".
func permissionAdvice(path string) string {
	if dir, err := os.Stat(filepath.Dir(path)); err == nil && dir.Mode()&os.ModeSticky != 0 && control.IsLockFile(path) {
		return "on a sticky directory, other users count as readers: they can take at most NL and CR, no persistent lock, and no lock at all if " +
			state.XattrReaderLocks + " is 0; use a subdirectory"
	}

	for p := path; p != filepath.Dir(p); p = filepath.Dir(p) {
		var value [1]byte
		if _, err := unix.Getxattr(p, state.XattrReaderLocks, value[:]); err == nil && value[0] == '0' {
			return "every mode needs write permission, since " + state.XattrReaderLocks + " is 0"
		} else if err == nil || errors.Is(err, unix.EOPNOTSUPP) {
			break
		}
	}

	var fencing [512]byte
	if n, err := unix.Getxattr(path, state.XattrPrefix+"fencing", fencing[:]); err == nil && !strings.HasPrefix(string(fencing[:n]), state.NoFence.String()) {
		return "the lock is fenced, so every mode but NL and CR needs write permission"
	}
	return ""
}
