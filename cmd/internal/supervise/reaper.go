package supervise

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/reexec"
)

// reaperName is the process name of the reaper, the helper process that starts the command. It does
// not contain "lockfs", so that the reaper survives `pkill -KILL lockfs` and can kill the command.
const reaperName = "run-reaper"

// init checks whether this process was started as one of the helper processes of `lockfs run` (the
// reaper, the listener, the relay or the activator). If so, it runs that helper instead of main.
func init() {
	if os.Args[0] == listenerName {
		listen()
		os.Exit(0)
	}
	if os.Args[0] == relayName {
		relay()
		os.Exit(0)
	}
	if os.Args[0] == activatorName && len(os.Args) > 4 {
		activate(os.Args[1:])
		os.Exit(exit.Unavailable)
	}
	if os.Args[0] != reaperName {
		return
	}

	SurviveBrokenPipes()
	job, socket, err := parseReaperArgs(os.Args)
	if err != nil {
		os.Exit(exit.Report(os.Stderr, &exit.Error{Op: reaperName, Err: err, Code: exit.Usage}))
	}
	r, parent := &reaper{job: job, supervisor: peer(socket)}, os.Getppid()
	r.run()

	// If the supervisor has died, releasing a keyed lock falls to the reaper.
	if job.Reclaimer != nil && (r.lostSupervisor || os.Getppid() != parent) {
		job.Reclaimer.hasSurvivors = killTree(descendants(), exitTimeout) != nil
		signal.Ignore(unix.SIGTTOU)
		job.Reclaimer.Release()
	}
	os.Exit(0)
}

// A reaper starts the command and acts as the subreaper for its descendants. It runs on the main
// thread, to which the kernel reparents orphaned processes.
//
// The reaper waits only for the main thread's children (__WNOTHREAD). The command is started from
// another thread, so that those waits cannot consume its exit status.
type reaper struct {
	job         *Job
	supervisor  peer
	groupKiller *groupKiller
	groups      []int // the command's initial process group, and the one it may create
	main        *mainProcess

	stopSignal     unix.Signal // the last termination signal that the supervisor received
	stopCount      int
	soleSignal     unix.Signal // the last one that it sent to the command alone
	lostSupervisor bool        // the command was killed because the supervisor died

	signals     chan os.Signal
	childExits  chan os.Signal
	messages    <-chan message          // nil once the supervisor has exited
	commandExit chan syscall.WaitStatus // nil once the command has exited
}

// run is the reaper's main loop. It returns once the command has exited on its own, or has been
// killed along with its descendants.
func (r *reaper) run() {
	r.signals, r.childExits = make(chan os.Signal, 16), make(chan os.Signal, 1)
	notifyForwarded(r.signals, r.job.isService)
	signal.Notify(r.signals, probeSignal)
	signal.Notify(r.childExits, unix.SIGCHLD)
	if err := r.start(); err != nil {
		errno, _ := errors.AsType[syscall.Errno](err)
		r.supervisor.send(msgNotStarted, int(errno))
		return
	}

	go r.supervisor.sendSignals(r.signals)
	kill.DeclareMonitor()
	r.messages = r.supervisor.receive()
	var losses <-chan loss
	lose := func(lossCause) {}
	if r.job.OnLoss != 0 {
		losses, lose = r.job.watchLoss()
	}

	results := make(chan syscall.WaitStatus, 1)
	for {
		select {
		case <-r.childExits:
			r.main.reapOrphans()
		case status := <-r.commandExit:
			r.commandExit = nil
			if !r.job.hasLock() {
				r.supervisor.send(msgEnded, 0)
			}
			reapReparented()
			if r.job.terminatesChildrenAfter(status) && hasChildren() {
				l, isLost := r.awaitCleanUp(status.Signal(), losses, lose)
				if keepsOutput := r.job.stdout != unix.Stdout; keepsOutput && exitCode(status) != 0 && !isLost {
					l, isLost = r.awaitFilters(losses, lose)
				}
				if isLost {
					r.handleLoss(l)
					return
				}
				r.terminateChildren()
			}
			go r.checkExit(status, results, lose)
		case status := <-results:
			r.groupKiller.close()
			r.supervisor.send(msgExited, int(status))
			// The supervisor may have been stopped along with the command, and would then keep
			// holding the lock.
			if status.Signaled() && status.Signal() == unix.SIGKILL {
				signalProcess(os.Getppid(), unix.SIGCONT)
			}
			return
		case m, isAlive := <-r.messages:
			if !isAlive {
				r.messages, r.lostSupervisor = nil, true
				r.killAll(descendants(), r.job.lease.SessionTTL)
				return
			}
			r.handleMessage(m, lose)
		case l := <-losses:
			r.handleLoss(l)
			return
		}
	}
}

func (r *reaper) handleMessage(m message, lose func(lossCause)) {
	switch sig := unix.Signal(m.number); {
	case m.kind == msgLockLost:
		lose(lossCause(m.number))
	case !forwardedSignals[sig] || sig == unix.SIGCONT:
	case m.kind == msgSentAlone:
		r.soleSignal = sig
	default:
		r.stopSignal, r.stopCount = sig, r.stopCount+1
	}
}

// cleanUpInterval is the polling interval of awaitCleanUp.
const cleanUpInterval = 50 * time.Millisecond

// signalReportTimeout is how long the main `lockfs run` process may take, on a busy machine, to
// report a signal that it has received.
const signalReportTimeout = time.Second

// awaitCleanUp gives the command's descendants time to clean up after a signal has killed the
// command.
//
// It waits only if `lockfs run` received the signal, because such a signal goes to the command's
// whole process group. Processes that have a handler for it get as much time as they need, as under
// flock(1). The wait stops early if another termination signal arrives or the lock is lost.
//
// In a service, the signal may have gone to the command alone. Its process group then gets it here,
// because the command has died without stopping its children.
func (r *reaper) awaitCleanUp(sig unix.Signal, losses <-chan loss, lose func(lossCause)) (l loss, isLost bool) {
	if sig <= 0 { // the command exited normally
		return l, false
	}
	tree := descendants()
	tick := time.Tick(cleanUpInterval)
	count := -1
	defer tree.Close()
	for began := time.Now(); ; {
		select {
		case l := <-losses:
			return l, true
		case m, isAlive := <-r.messages:
			if !isAlive {
				return l, false
			}
			r.handleMessage(m, lose)
		case <-tick:
			reapReparented()
			if r.soleSignal == sig {
				r.soleSignal = 0
				r.signalGroups(tree, sig)
			}
			if count < 0 && r.stopSignal == sig {
				count = r.stopCount
			}
			mayBeReported := count < 0 && time.Since(began) < signalReportTimeout
			mayWait := r.stopCount == count || mayBeReported
			if !mayWait || !tree.HasHandler(sig, r.groups) {
				return l, false
			}
		}
	}
}

// signalGroups sends a signal to the members of tree that are in the command's process groups.
func (r *reaper) signalGroups(tree *kill.Tree, sig unix.Signal) {
	for _, pid := range tree.Members() {
		if group, err := unix.Getpgid(pid); err == nil && slices.Contains(r.groups, group) {
			signalProcess(pid, sig)
		}
	}
}

// awaitFilters gives the descendants of a failed command up to filterTimeout to exit on their own,
// because one of them may still be passing on the error message. The wait stops early if the lock
// is lost, or if `lockfs run` is asked to terminate or has died.
func (r *reaper) awaitFilters(losses <-chan loss, lose func(lossCause)) (l loss, isLost bool) {
	limit := time.After(filterTimeout)
	for hasChildren() && r.stopCount == 0 {
		select {
		case <-r.childExits:
			reapReparented()
		case l := <-losses:
			return l, true
		case m, isAlive := <-r.messages:
			if !isAlive {
				return l, false
			}
			r.handleMessage(m, lose)
		case <-limit:
			return l, false
		}
	}
	return l, false
}

// start starts the command, and a thread that waits for it.
func (r *reaper) start() (err error) {
	reexec.SetName(reaperName)
	for _, fd := range []int{int(r.supervisor), r.job.stdout, r.job.stderr, r.job.notifyLink} {
		if fd > unix.Stderr {
			unix.CloseOnExec(fd)
		}
	}
	if r.job.maxOutage != 0 {
		if err := r.startReclaimer(); err != nil {
			return err
		}
	}
	if r.job.ClosesFD {
		unix.CloseOnExec(r.job.FD)
	}

	r.groupKiller, err = newGroupKiller()
	if err != nil {
		return err
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return err
	}
	// Check the lease again, because this process may have been slow to start.
	if err := r.job.awaitLease(); err != nil {
		return err
	}

	var n *notifier
	if r.job.notifyLink != noLink {
		if n, err = newNotifier(r.job.notifyLink); err != nil {
			return err
		}
	}

	result := make(chan error)
	go func() {
		runtime.LockOSThread()
		pid, err := r.forkCommand()
		if err != nil {
			result <- err
			return
		}
		r.main = newMainProcess(pid, r.supervisor, n)
		r.commandExit = r.main.exited
		result <- nil
		if !r.job.isHelper {
			closeActivationFiles(os.Getppid(), r.job.FD)
		}
		r.job.declareSoleReleaser()
		r.main.awaitCommand()
	}()
	return <-result
}

// startReclaimer makes the reaper process monitor the command's keyed lock, independently of the
// main `lockfs run` process. If the main process fails to take the lock back after an outage, the
// reaper does so.
func (r *reaper) startReclaimer() (err error) {
	j := r.job
	l := KeyedLock{Path: os.Getenv("LOCKFS_PATH"), MaxOutage: j.maxOutage, Flags: j.reclaimFlags, Inode: j.reclaimInode, IsQuiet: true}
	l.Key, err = strconv.ParseUint(os.Getenv(keyVariable), 10, 64)
	l.Paths = strings.Split(os.Getenv(pathsVariable), pathsSeparator)
	if err := cmp.Or(err, os.Unsetenv(keyVariable), os.Unsetenv(pathsVariable)); err != nil {
		return err
	}
	process.DeclareJob(filepath.Base(j.Argv[0]))
	j.Reclaimer, err = followKey(l, j.lease)
	if err == nil {
		j.FD = j.Reclaimer.FD
	}
	return err
}

// forkCommand starts the command, and makes sure that it and the reaper end up in different process
// groups.
func (r *reaper) forkCommand() (pid int, err error) {
	sys := &syscall.SysProcAttr{Setpgid: !r.job.sharesGroup, Pdeathsig: unix.SIGKILL}
	if sys.Setpgid {
		sys.Pgid, err = newProcessGroup()
		if err != nil {
			return 0, err
		}
		defer awaitChild(sys.Pgid)
		r.groupKiller.setGroup(sys.Pgid)
	}

	files := []uintptr{0, uintptr(r.job.stdout), uintptr(r.job.stderr)}
	early := len(r.signals) // these signals arrived before the command existed
	fork := forkActivated
	if r.job.isHelper {
		fork = forkProgram
	}
	pid, err = fork(r.job.Binary, r.job.Argv, &syscall.ProcAttr{Env: os.Environ(), Files: files, Sys: sys})
	if err != nil {
		return 0, err
	}
	for range early {
		sig := (<-r.signals).(unix.Signal)
		signalProcess(pid, sig)
		r.supervisor.send(msgSignalled, int(sig))
	}

	r.groups = []int{cmp.Or(sys.Pgid, unix.Getpgrp()), pid}
	if r.job.sharesGroup {
		// Start a new session. With only a new process group, Ctrl-Z could stop a `lockfs run` that
		// is the session leader.
		_, _ = unix.Setsid() // cannot fail, because this process is not a group leader
	}
	r.supervisor.send(msgStarted, pid)
	return pid, nil
}

// declareSoleReleaser lets the daemon promptly break a deadlock that involves the command. Normally
// the daemon waits, in case an idle thread resolves the deadlock by releasing a lock. This call
// promises that no other thread of this process will do so while the calling thread waits for a
// child.
func (j *Job) declareSoleReleaser() {
	if j.hasLock() && j.OnBlocking == 0 { // otherwise the command may release the lock when it gets the signal
		_ = ioc.ActAlone(j.FD, true) // on failure, deadlocks take longer to break
	}
}

// checkExit handles the command's exit. If a lost lock caused the exit, checkExit reports the loss
// through the callback. Otherwise it sends the exit status on the channel. It accesses the mount
// and may block, so it must not run on the main loop.
func (r *reaper) checkExit(status syscall.WaitStatus, results chan<- syscall.WaitStatus, lose func(lossCause)) {
	isKilled := status.Signaled() && status.Signal() == unix.SIGKILL
	switch {
	case !r.job.hasLock(), r.job.OnLoss == 0, r.job.Reclaimer != nil:
	case (r.job.IsJoined || isKilled) && isLost(r.job.FD, 0):
		// An enclosing run or a fence noticed the loss first, and killed the command.
		lose(lossReported)
		return
	case !r.job.IsJoined && hasChildren():
		// The remaining children may keep the lock, and nothing will terminate them, so withdraw
		// the announced grace period.
		_, _ = lease.Read(r.job.FD, ioc.NoGrace) // on error, a revocation takes one session TTL
	}
	results <- status
}

// handleLoss sends the --on-loss signal, and kills any processes that remain after the grace
// period.
func (r *reaper) handleLoss(l loss) {
	r.supervisor.send(msgLockLost, int(l.cause))
	r.killAll(r.signalAllAndWait(l.awaitKillTime()), l.killTimeout)
}

// terminateChildren terminates the processes that the command has left behind. It sends them the
// --on-loss signal or SIGTERM, and kills any that remain after the grace period. It need not watch
// for the loss of the lock, because a loss would only start the same sequence later.
func (r *reaper) terminateChildren() {
	tree := r.signalAllAndWait(closedAfter(r.job.grace(r.job.lease)))
	if survivors := killTree(tree, r.job.lease.SessionTTL); survivors != nil {
		r.reportSurvivors(survivors)
	} else {
		r.awaitAll(closedAfter(exitTimeout))
	}
}

// signalAllAndWait sends the --on-loss signal, or SIGTERM if none is set, to all descendants. It
// waits for them with awaitAll, and then returns their process tree.
func (r *reaper) signalAllAndWait(limit <-chan struct{}) *kill.Tree {
	tree := descendants()
	tree.Signal(cmp.Or(r.job.OnLoss, unix.SIGTERM))
	tree.Signal(unix.SIGCONT) // a stopped process handles signals only after it continues
	r.awaitAll(limit)
	return tree
}

// awaitAll waits until all descendants have exited, the main `lockfs run` process has exited, or
// the given channel is closed.
func (r *reaper) awaitAll(limit <-chan struct{}) {
	for reapReparented(); hasChildren(); reapReparented() {
		select {
		case <-r.childExits:
		case <-r.commandExit:
			r.commandExit = nil
		case _, isAlive := <-r.messages:
			if !isAlive {
				r.messages = nil
				return
			}
		case <-limit:
			return
		}
	}
}

// exitTimeout limits the wait for killed processes to finish exiting. An exiting process closes its
// lock descriptors, and that blocks while the daemon is suspended, as by SIGSTOP.
const exitTimeout = time.Second

// killAll kills the processes in tree, and reports the number of survivors to the main `lockfs run`
// process.
func (r *reaper) killAll(tree *kill.Tree, patience time.Duration) {
	survivors := killTree(tree, patience)
	r.supervisor.send(msgKilled, len(survivors))
	if r.messages != nil {
		signalProcess(os.Getppid(), unix.SIGCONT) // a stopped supervisor would keep holding the lock
	}
	if r.messages == nil || !r.job.hasLock() {
		r.reportSurvivors(survivors)
	}
	if r.messages != nil && survivors == nil {
		r.awaitAll(closedAfter(exitTimeout))
	}
}

func (r *reaper) reportSurvivors(survivors []kill.Survivor) {
	signal.Ignore(unix.SIGTTOU)
	subject := r.job.Argv[0]
	if r.job.hasLock() {
		subject = "run " + os.Getenv("LOCKFS_PATH")
	}
	reportSurvivors(subject, survivors)
}

func closedAfter(d time.Duration) <-chan struct{} {
	limit := make(chan struct{})
	time.AfterFunc(d, func() { close(limit) })
	return limit
}

// reapReparented reaps any orphaned descendants that have exited. It must be called on the main
// thread, which is their parent.
func reapReparented() {
	for {
		if pid, err := syscall.Wait4(-1, nil, unix.WNOHANG|unix.WNOTHREAD, nil); pid <= 0 && !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// hasChildren reports whether this process has any children that it has not reaped.
func hasChildren() bool {
	return !errors.Is(unix.Waitid(unix.P_ALL, 0, nil, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil), unix.ECHILD)
}

// IsReparented reports whether the kernel has reparented a process to the given parent, because its
// original parent exited. It detects this only if the new parent is a reaper, the helper process
// through which `lockfs run` starts a command.
func IsReparented(pid, parent int) bool {
	mainThread := fmt.Sprintf("/proc/%d/task/%[1]d/", parent)
	if name, _ := os.ReadFile(mainThread + "comm"); string(name) != reaperName+"\n" {
		return false
	}
	children, _ := os.ReadFile(mainThread + "children")
	return slices.Contains(strings.Fields(string(children)), strconv.Itoa(pid))
}
