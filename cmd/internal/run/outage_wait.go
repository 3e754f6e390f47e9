package run

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/state"
)

// retryThroughOutage calls attempt to lock path, and retries while the cluster has no quorum or the
// daemon is restarting. A queued lock request survives a loss of quorum, but earlier steps, such as
// creating the file, do not. A failed attempt must leave no descriptor open.
//
// The -n and -w flags limit the retries. Without them, retryThroughOutage waits indefinitely for a
// quorum or the end of a drain, and up to outageRetryTimeout for the daemon.
//
// It does not wait for a daemon that was already down, draining or shutting down at the first
// attempt. During a system shutdown, that wait would stall any service whose stop command takes a
// lock.
func (o *options) retryThroughOutage(path string, attempt func() error) error {
	if !o.isAdoption() && !o.resolvesInTime(path) {
		return o.waitFlags.Error(o.commandName, path, errNoResponse)
	}
	wasRunning := !o.waitFlags.NoWait && isMounted(path) && !o.refusesNewcomers(path)
	patience := outageRetryTimeout
	reported := ""
	isDraining := false
	for {
		err := attemptOnMount(path, attempt)
		if err == nil || o.isAdoption() || o.mayHaveLeftOrphan(err) {
			return err
		}
		isRetryable := isOutage(path, err) && (isCutOff(err) || wasRunning)
		if !isRetryable {
			return err
		}

		fault := describeNoContact(path)
		if state := hostState(path); state != control.NoResponseReason {
			isDraining = state == stateDraining
		}
		if isDraining { // the wait is not limited, as for any other fault that has a name
			fault = "this host is draining"
		}
		pause := retryPause()
		if fault == "" && o.waitFlags.Limit == 0 {
			patience -= pause
		}
		switch isOver := o.waitFlags.NoWait || (o.waitFlags.Limit > 0 && time.Since(commandStart) >= o.waitFlags.Limit); {
		case isOver && !isCutOff(err), patience < 0:
			return o.explainShutdown(path, err)
		case isOver && o.commandName == "hold" && errors.Is(err, unix.EIO): // hold has an exit code for this
			return &exit.Error{Path: path, What: cmp.Or(fault, control.NoResponseReason), Do: "see lockfs status", Code: exit.Lost}
		case isOver:
			return o.waitFlags.Error(o.commandName, path, errNoResponse)
		case isDaemonDown(err):
			fault = "its daemon is not running"
		}

		if fault = cmp.Or(fault, control.NoResponseReason); fault != reported && !o.quiet {
			output.Linef(os.Stderr, "lockfs: %s %s: waiting, but %s", o.commandName, path, fault)
			reported = fault
		}
		time.Sleep(pause)
		if o.isCancelled() {
			return errCancelled
		} else if usesDeadMount() {
			return err
		}
	}
}

// resolvesInTime reports whether the names that may stand for path's lock can be looked up within
// the timeout from -n or -w. Early in an outage, each lookup of a missing name blocks for seconds,
// and most steps of an attempt make one without a timeout of their own.
func (o *options) resolvesInTime(path string) bool {
	_, err := o.openWithTimeout(func() (int, error) {
		return 0, unix.Access(path+"/"+state.LockName, unix.F_OK)
	})
	return !errors.Is(err, errNoResponse)
}

// explainShutdown returns the error for a wait that ran out during an outage. A daemon that is
// shutting down answers ENOLCK, which would otherwise be reported as a refusal.
func (o *options) explainShutdown(path string, err error) error {
	if !errors.Is(err, unix.ENOLCK) {
		return err
	}
	switch hostState(path) {
	case stateDraining:
		return &exit.Error{Op: o.commandName, Path: path, What: "not granted in time, because this host is draining",
			Do: "try again on another host, or after its restart or lockfs drain --end", Code: exit.Unavailable}
	case stateShuttingDown, "":
		return &exit.Error{Op: o.commandName, Path: path, What: "not granted in time, because its daemon is shutting down",
			Do: "try again when it has restarted, or on another host", Code: exit.Unavailable}
	}
	return err
}

// mayHaveLeftOrphan reports whether a failed request for a persistent lock may have left an orphan,
// which would block a retry.
func (o *options) mayHaveLeftOrphan(err error) bool {
	if !o.isPersistent() || o.slots != 0 {
		return false
	}
	return !isFileError(err) && !errors.Is(err, lockfile.ErrNotMounted)
}

// attemptOnMount calls attempt, and returns lockfile.ErrNotMounted if it failed because the mount
// was gone. The mount can disappear between any two steps of an attempt. The later steps then see
// the bare mount point, where directories seem to be missing and ioctls are unknown.
func attemptOnMount(path string, attempt func() error) (err error) {
	// Try twice, because the mount may have returned between the failure and the check.
	for range 2 {
		err = attempt()
		if !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ENOTTY) {
			return err
		}
		if !isMounted(path) {
			return &exit.Error{Op: "run", Path: path, What: lockfile.ErrNotMounted.Error(),
				Do: "if the path is right, its daemon is not running", Code: exit.Unavailable, Err: lockfile.ErrNotMounted}
		}
	}
	return err
}

// retryPause returns the delay before the next attempt, which grows from 50 ms to one second.
func retryPause() time.Duration {
	return min(max(time.Since(commandStart)/10, 50*time.Millisecond), time.Second)
}

// isOutage reports whether an attempt failed because the cluster or the daemon is unavailable.
func isOutage(path string, err error) bool {
	if errors.Is(err, unix.ENOLCK) { // a limit was reached, or the host is draining or shutting down
		return hostState(path) != "safe"
	}
	return isCutOff(err) || isDaemonDown(err)
}

// isCutOff reports whether an attempt failed because the cluster did not respond.
func isCutOff(err error) bool { return errors.Is(err, unix.EIO) || errors.Is(err, errNoResponse) }

// The status field "state" is "draining" in both of these cases.
const (
	stateDraining     = "draining" // after `lockfs drain`
	stateShuttingDown = "shutting down"
)

// refusesNewcomers reports whether the host is draining or shutting down. It waits for a slow daemon
// as long as the request would, because the answer decides whether a refusal is final.
func (o *options) refusesNewcomers(path string) bool {
	limit := max(cmp.Or(o.waitFlags.remaining(), outageRetryTimeout), mountQueryTimeout)
	state := queryMountWithin(limit, path, readHostState)
	return state == stateDraining || state == stateShuttingDown
}

// hostState returns the "state" status field of the daemon that serves path, or stateShuttingDown.
// It returns "" if there is no such daemon.
func hostState(path string) string { return queryMount(path, readHostState) }

func readHostState(m control.Mount, _ string) string {
	if m.Root != "/" { // a partial mount, as in a container, has no status file
		return "safe"
	}
	status, _ := m.Status("run") // an error means that the daemon has stopped
	if status.Get("state") == stateDraining && status.Get("draining-since") == "" {
		return stateShuttingDown
	}
	return status.Get("state")
}

// isMounted reports whether a running daemon serves path, which need not exist.
func isMounted(path string) bool {
	err := lockfile.CheckMounted(path)
	if !errors.Is(err, unix.ENOENT) || path == "." {
		return !isDaemonDown(err)
	}
	name := strings.TrimRight(path, "/")
	if target, isLink := missingTarget(name); isLink {
		return isMounted(target)
	}
	dir, _ := filepath.Split(name) // filepath.Dir would resolve ".." without regard to links
	return isMounted(cmp.Or(dir, "."))
}

// usesDeadMount reports whether the working directory or an inherited descriptor is on the mount of
// a daemon that has exited. The process that started `lockfs run` may have held locks through that
// daemon. Those locks are lost, so the command must not start.
func usesDeadMount() bool {
	descriptors, _ := ownDescriptors() // without /proc, no mount would have been found
	return slices.ContainsFunc(append(descriptors, unix.AT_FDCWD), func(fd int) bool {
		return isDaemonDown(unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_MODE, new(unix.Statx_t)))
	})
}
