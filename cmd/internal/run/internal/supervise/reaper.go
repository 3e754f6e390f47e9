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
)

// reaperName is the name of the reaper. The name of the program is no part of it, so that
// `pkill -KILL lockfs` leaves a process that ends the command.
const reaperName = "run-reaper"

// init turns a process that Run started into the reaper, the listener or the relay.
func init() {
	if os.Args[0] == listenerName {
		listen()
		os.Exit(0)
	}
	if os.Args[0] == relayName {
		relay()
		os.Exit(0)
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
	if job.Reclaimer != nil && (r.lostSupervisor || os.Getppid() != parent) {
		job.Reclaimer.hasSurvivors = killTree(descendants(), exitTimeout) != nil
		signal.Ignore(unix.SIGTTOU)
		job.Reclaimer.Release()
	}
	os.Exit(0)
}

// A reaper starts the command and is the subreaper of its descendants. It runs on the main thread,
// which gets the processes whose parents have ended. The command is the child of another thread.
type reaper struct {
	job         *Job
	supervisor  peer
	groupKiller *groupKiller
	groups      []int // the process group of the command, and the one that it may make

	stopSignal     unix.Signal // the last one that the supervisor has had, of those that end a process
	stopCount      int
	lostSupervisor bool // the command was killed because the supervisor has ended

	signals     chan os.Signal
	childExits  chan os.Signal
	messages    <-chan message          // nil: the supervisor has ended
	commandExit chan syscall.WaitStatus // nil: the command has ended
}

// run returns when the command has ended by itself, or with all its descendants.
func (r *reaper) run() {
	r.signals, r.childExits = make(chan os.Signal, 16), make(chan os.Signal, 1)
	notifyForwarded(r.signals)
	signal.Notify(r.signals, probeSignal)
	signal.Notify(r.childExits, unix.SIGCHLD)
	if err := r.start(); err != nil {
		errno, _ := errors.AsType[syscall.Errno](err)
		r.supervisor.send(msgNotStarted, int(errno))
		return
	}
	go r.supervisor.sendSignals(r.signals)
	kill.DeclareWatcher()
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
			reapReparented()
		case status := <-r.commandExit:
			r.commandExit = nil
			reapReparented()
			if r.job.terminatesChildrenAfter(status) && hasChildren() {
				if l, isLost := r.awaitCleanUp(status.Signal(), losses, lose); isLost {
					r.handleLoss(l)
					return
				}
				r.terminateChildren()
			}
			go r.checkExit(status, results, lose)
		case status := <-results:
			r.groupKiller.close()
			r.supervisor.send(msgExited, int(status))
			// both may have been stopped, and the lock would stay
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
	if m.kind == msgLockLost {
		lose(lossCause(m.number))
	} else if sig := unix.Signal(m.number); forwardedSignals[sig] && sig != unix.SIGCONT {
		r.stopSignal, r.stopCount = sig, r.stopCount+1
	}
}

// cleanUpInterval is the time between two looks at processes that clean up.
const cleanUpInterval = 50 * time.Millisecond

// signalReportTimeout is how long a busy supervisor may take to report a signal that it has got.
const signalReportTimeout = time.Second

// awaitCleanUp follows the death of the command by a signal. If that was sent to run, the command's
// process group has had it too. Its processes with a handler get the time that they need, as under
// flock(1). A further signal or a loss ends that time.
func (r *reaper) awaitCleanUp(sig unix.Signal, losses <-chan loss, lose func(lossCause)) (l loss, isLost bool) {
	if sig <= 0 { // it has exited
		return l, false
	}
	tree, tick, count := descendants(), time.Tick(cleanUpInterval), -1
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
			if count < 0 && r.stopSignal == sig {
				count = r.stopCount
			}
			mayBeReported := count < 0 && time.Since(began) < signalReportTimeout
			if r.stopCount != count && !mayBeReported || !tree.HasHandler(sig, r.groups) {
				return l, false
			}
		}
	}
}

// start starts the command, and the thread that waits for it.
func (r *reaper) start() (err error) {
	setProcessName(reaperName)
	for _, fd := range []int{int(r.supervisor), r.job.stdout, r.job.stderr} {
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
	if err := r.job.awaitLease(); err != nil { // this process may have been delayed
		return err
	}
	result, end := make(chan error), make(chan syscall.WaitStatus, 1)
	r.commandExit = end
	go func() {
		runtime.LockOSThread()
		pid, err := r.forkCommand()
		result <- err
		if err == nil {
			r.job.declareSoleReleaser()
			end <- awaitChild(pid)
		}
	}()
	return <-result
}

// startReclaimer begins to follow the keyed lock of the supervisor.
func (r *reaper) startReclaimer() (err error) {
	j := r.job
	l := KeyedLock{Path: os.Getenv("LOCKFS_PATH"), MaxOutage: j.maxOutage, Flags: j.reclaimFlags, Inode: j.reclaimInode, IsQuiet: true}
	l.Key, err = strconv.ParseUint(os.Getenv(keyVariable), 10, 64)
	if err := cmp.Or(err, os.Unsetenv(keyVariable)); err != nil {
		return err
	}
	process.DeclareJob(filepath.Base(j.Argv[0]))
	j.Reclaimer, err = followKey(l, j.lease)
	if err == nil {
		j.FD = j.Reclaimer.FD
	}
	return err
}

// forkCommand starts the command, in another process group than the one that the reaper then has.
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
	early := len(r.signals) // too early for the command
	err = ExecuteFile(r.job.Binary, r.job.Argv, func(binary string, argv []string) (err error) {
		pid, err = syscall.ForkExec(binary, argv, &syscall.ProcAttr{Env: os.Environ(), Files: files, Sys: sys})
		return err
	})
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
		// A group of its own in this session would let Ctrl-Z stop a run that leads the session.
		_, _ = unix.Setsid() // cannot fail, as this process leads no group
	}
	r.supervisor.send(msgStarted, pid)
	return pid, nil
}

// declareSoleReleaser tells the daemon that this process releases nothing while the calling thread waits for
// a child. Then a deadlock of the command is broken at once.
func (j *Job) declareSoleReleaser() {
	if j.OnBlocking == 0 { // otherwise the command may release the lock when it gets the signal
		_ = ioc.ActAlone(j.FD, true) // the daemon may not see this process; then it takes longer
	}
}

// checkExit passes the end of the command on, unless a loss has caused it.
func (r *reaper) checkExit(status syscall.WaitStatus, results chan<- syscall.WaitStatus, lose func(lossCause)) {
	isKilled := status.Signaled() && status.Signal() == unix.SIGKILL
	switch {
	case r.job.OnLoss == 0, r.job.Reclaimer != nil:
	case (r.job.IsJoined || isKilled) && isLost(r.job.FD, 0):
		// the enclosing run or a fence has learned of the loss first
		lose(lossReported)
		return
	case !r.job.IsJoined && hasChildren():
		// they may have the descriptor, and no other process will end them
		_, _ = lease.Read(r.job.FD, ioc.NoGrace) // after an error a revocation takes one session
	}
	results <- status
}

// handleLoss sends the signal of --on-loss, and kills the processes that are left after the grace.
func (r *reaper) handleLoss(l loss) {
	r.supervisor.send(msgLockLost, int(l.cause))
	r.killAll(r.signalAllAndWait(l.awaitKillTime()), l.killTimeout)
}

// terminateChildren ends the processes that the command has left behind. A loss that begins meanwhile
// would kill them no earlier.
func (r *reaper) terminateChildren() {
	tree := r.signalAllAndWait(closedAfter(r.job.grace(r.job.lease)))
	if survivors := killTree(tree, r.job.lease.SessionTTL); survivors != nil {
		reportSurvivorsInBackground(survivors)
	} else {
		r.awaitAll(closedAfter(exitTimeout))
	}
}

// signalAllAndWait sends the first signal to the descendants, and waits as awaitAll does.
func (r *reaper) signalAllAndWait(limit <-chan struct{}) *kill.Tree {
	tree := descendants()
	tree.Signal(cmp.Or(r.job.OnLoss, unix.SIGTERM))
	tree.Signal(unix.SIGCONT) // a stopped process handles signals only after it continues
	r.awaitAll(limit)
	return tree
}

// awaitAll returns when all descendants have exited, the supervisor has ended, or limit is closed.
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

// exitTimeout limits the wait for the exit of dead processes. They close their descriptors of the lock
// meanwhile, unless the daemon is stopped.
const exitTimeout = time.Second

// killAll kills the descendants.
func (r *reaper) killAll(tree *kill.Tree, patience time.Duration) {
	survivors := killTree(tree, patience)
	r.supervisor.send(msgKilled, len(survivors))
	if r.messages != nil {
		signalProcess(os.Getppid(), unix.SIGCONT) // it keeps the lock while it is stopped
	}
	if r.messages == nil {
		reportSurvivorsInBackground(survivors)
	} else if survivors == nil {
		r.awaitAll(closedAfter(exitTimeout))
	}
}

func reportSurvivorsInBackground(survivors []kill.Survivor) {
	signal.Ignore(unix.SIGTTOU)
	reportSurvivors(os.Getenv("LOCKFS_PATH"), survivors)
}

func closedAfter(d time.Duration) <-chan struct{} {
	limit := make(chan struct{})
	time.AfterFunc(d, func() { close(limit) })
	return limit
}

// reapReparented removes the reparented processes that have exited. Only the main thread may call
// it.
func reapReparented() {
	for {
		if pid, err := syscall.Wait4(-1, nil, unix.WNOHANG|unix.WNOTHREAD, nil); pid <= 0 && !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// hasChildren reports whether this process has a child that it has not waited for.
func hasChildren() bool {
	return !errors.Is(unix.Waitid(unix.P_ALL, 0, nil, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil), unix.ECHILD)
}

// IsReparented reports whether a process is the child of a reaper because its own parent has ended.
func IsReparented(pid, parent int) bool {
	mainThread := fmt.Sprintf("/proc/%d/task/%[1]d/", parent)
	if name, _ := os.ReadFile(mainThread + "comm"); string(name) != reaperName+"\n" {
		return false
	}
	children, _ := os.ReadFile(mainThread + "children")
	return slices.Contains(strings.Fields(string(children)), strconv.Itoa(pid))
}
