package run

import (
	"errors"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/process"
)

// runCommand takes the lock and runs argv under it.
func (o *options) runCommand(path string, argv []string) error {
	o.standby.Start(path)
	err := o.lockAndExecute(path, argv)
	o.standby.End()
	supervise.DieLikeCommand(err)
	return err
}

func (o *options) lockAndExecute(path string, argv []string) error {
	if link, isRerun := o.linkOfRerun(path); isRerun {
		signal.Stop(o.signals)
		if o.isCancelled() {
			return errCancelled
		}
		return executeRerun(link, argv)
	}

	process.DeclareJob(jobName(argv, o.shell != nil))

	if err := o.checkFileIsPossible(path); err != nil {
		return err
	}

	acquire := o.acquireLock
	switch {
	case !o.schedule.period.IsZero():
		return o.runOncePer(path, argv)
	case o.unlock:
		return o.executeUnlocked(path, argv)
	case o.byteRange.isWanted:
		acquire = o.acquireRange
	case o.slots > 0:
		acquire = o.acquireSlot
	case o.reentrant:
		permitNestedRuns()
		acquire = o.joinOrAcquireLock
	}

	var h acquiredLock
	var binary string
	err := o.retryThroughOutage(path, func() (err error) {
		err = o.withDirectory(path, func(target string) (err error) {
			h, err = acquire(target)
			return err
		})
		if err != nil {
			return err
		}
		if h.isJoined && isDirectory(h.fd) {
			return &exit.Error{Op: "run", Path: path, What: "the lock to join is held by a descriptor of the directory, which does not report its loss",
				Do: "take it with lockfs run DIR CMD instead", Code: exit.Refused}
		}
		if err := o.checkGrace(h.fd, h.path); err != nil {
			o.undoPersistence(h)
			unix.Close(h.fd)
			return err
		}
		if o.noFork && !h.isJoined {
			if err := o.checkUnsupervised(path, h.path); err != nil {
				unix.Close(h.fd)
				return err
			}
		}
		// Look up the program only now, because the previous holder may have installed it.
		if binary, err = findProgram(argv[0]); err != nil {
			o.undoPersistence(h)
			return err
		}
		if err = o.makeKeyedLock(h); err != nil {
			unix.Close(h.fd)
		}
		return err
	})
	if err != nil {
		return err
	}

	defer o.outage.releaseKey()
	return o.execute(h, binary, argv)
}

// informDefaultFence tells the daemon if no supervisor is going to terminate the command after a loss.
// The daemon then does, unless the user has asked to ignore the loss. An error means that the daemon
// is gone, or has no default fence.
func (o *options) informDefaultFence(h acquiredLock) {
	switch {
	case h.isJoined:
	case o.onLoss == 0:
		_, _ = lease.Read(h.fd, ioc.IgnoresLoss)
	case o.noFork:
		_, _ = lease.Read(h.fd, ioc.NoGrace)
	}
}

// execute runs the command under the lock h, either as a supervised child or, with -F, in place of
// this process.
func (o *options) execute(h acquiredLock, binary string, argv []string) error {
	o.standby.End()
	if o.verbose {
		output.Linef(supervise.Stderr, "lockfs: run: executing %s", argv[0])
	}
	env := o.commandEnvironment(h)
	o.informDefaultFence(h)

	if o.noFork {
		signal.Stop(o.signals)
	}
	if o.isCancelled() {
		o.undoPersistence(h)
		return errCancelled
	}
	if o.noFork {
		defer o.undoPersistence(h) // exec returns only if it fails
		if _, err := unix.FcntlInt(uintptr(h.fd), unix.F_SETFD, 0); err != nil {
			return exit.Of("run", h.path, err)
		}
		return replaceProcess(binary, argv, env)
	}

	job := &o.supervised
	*job = supervise.Job{
		Binary: binary, Argv: argv, Env: env, Path: h.path, FD: h.fd, ClosesFD: o.closeInChild, IsJoined: h.isJoined,
		TerminatesChildren: o.terminatesChildren, OnLoss: o.onLoss, OnBlocking: o.onBlocking, Grace: supervise.DefaultGrace,
	}
	job.TerminatesChildrenOnFailure, job.Capture = o.schedule.retriesFailed, o.schedule.capture
	if o.hasGrace {
		job.Grace = o.grace
	}
	var lock supervise.Lock = h
	if k := o.outage.reclaimer; k != nil {
		job.Reclaimer, lock = k, k
	}

	isStarted, err := supervise.Run(job, lock, o.signals)
	if !isStarted {
		o.undoPersistence(h)
	}
	if err == nil && o.releasesOnSuccess {
		return releaseAdoptedLock(h, argv[0])
	}
	if !errors.Is(err, supervise.ErrLost) {
		o.reportHeirs(h, argv[0])
	}
	return err
}

// replaceProcess execs a program, and returns only if that fails.
func replaceProcess(binary string, argv, env []string) error {
	return supervise.NotExecuted(argv[0], supervise.ExecuteFile(binary, argv, func(binary string, argv []string) error {
		return syscall.Exec(binary, argv, env)
	}))
}

// commandEnvironment returns the environment for the command: this process's environment, plus the
// LOCKFS_* variables that describe the lock. These variables replace any that an enclosing
// `lockfs run` has set.
func (o *options) commandEnvironment(h acquiredLock) []string {
	env := slices.DeleteFunc(os.Environ(), func(s string) bool {
		name, _, _ := strings.Cut(s, "=")
		return slices.Contains([]string{"LOCKFS_PATH", "LOCKFS_TOKEN", "LOCKFS_MODE", "LOCKFS_FD", "LOCKFS_SLOT", runsVariable}, name)
	})

	env = append(env, "LOCKFS_PATH="+pathForSuffixes(h.path), "LOCKFS_TOKEN="+strconv.FormatUint(h.token, 10), "LOCKFS_MODE="+h.mode.String())
	runs := os.Getenv(runsVariable)
	// Do not offer a keyed lock to nested runs, because an outage replaces its descriptor.
	if o.outage.limit == 0 {
		runs = enclosingRunsWith(h.fd)
	}
	env = append(env, runsVariable+"="+runs)
	if !o.closeInChild {
		env = append(env, "LOCKFS_FD="+strconv.Itoa(h.fd))
	}
	if h.slot != 0 {
		env = append(env, "LOCKFS_SLOT="+strconv.Itoa(h.slot))
	}
	return env
}

// pathForSuffixes resolves a symbolic link, because a suffix such as @pw,held works only on the
// file's own name.
func pathForSuffixes(path string) string {
	if _, err := os.Readlink(path); err != nil {
		return path
	}
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return path
	}
	return target
}

// shellPath returns the shell that runs the -c string.
func shellPath() string {
	if s := os.Getenv("SHELL"); s != "" {
		return s
	}
	return "/bin/sh"
}
