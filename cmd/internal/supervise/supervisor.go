package supervise

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// A Lock is the lock that protects a running command, as seen by [Run].
type Lock interface {
	// Blocked returns a channel that receives a value when a request starts waiting for the lock.
	// The call itself does not block.
	Blocked() <-chan struct{}
	// LossReason asks the daemon why the lock was lost. It returns "" if that is unknown.
	LossReason() string
}

// A supervisor is the main `lockfs run` process. It starts the reaper, a helper process that in
// turn starts the command. It also forwards signals, and kills the command if the reaper fails to.
type supervisor struct {
	job  *Job
	lock Lock

	reaper     peer
	reaperPID  int
	reaperExit chan syscall.WaitStatus
	tree       *kill.Tree
	command    int // the command's PID; 0 until it has started

	signals  chan os.Signal
	listener listener
	filter   signalFilter

	loss                 loss // zero unless the lock has been lost
	interrupted          bool // this process received SIGINT
	gotTerminationSignal bool // this process received one of TerminationSignals
	exitsBySIGINT        bool
}

// ErrLost is returned for a job that was terminated because its lock was lost. The error message
// has already been printed.
var ErrLost = fmt.Errorf("the lock was lost: %w", exit.Status(exit.Lost))

// Run runs a job. If the command exits with a nonzero status, the returned error carries that
// status. If isStarted is false, the command definitely did not run.
//
// Run receives signals on the given channel, which may already be registered with signal.Notify.
// The process must exit soon after Run returns, because Run leaves goroutines and signal handlers
// behind.
func Run(job *Job, lock Lock, signals chan os.Signal) (isStarted bool, err error) {
	if err := job.prepare(); err != nil {
		return false, err
	}

	job.sharesGroup = hasTerminal()
	s := &supervisor{job: job, lock: lock, signals: signals, filter: signalFilter{due: make(chan *receipt)}}
	notifyForwarded(signals, isService)
	if job.sharesGroup {
		s.listener, err = startListener()
	}
	if err == nil {
		err = s.startReaper()
	}
	if err != nil {
		s.listener.stop()
		return false, &exit.Error{Op: "run", Path: job.Path, What: "cannot start the process that watches the command: " + err.Error(),
			Code: exit.OS, Err: err}
	}

	isStarted, err = s.supervise()
	s.listener.stop()
	job.tree = s.tree
	job.LeavesHeirs = !job.ClosesFD && hasChildren() && s.tree.Survivors() != nil
	if job.Reclaimer != nil {
		s.prepareRelease()
	}
	if job.Capture != nil {
		s.finishCapture(err != nil)
	}

	if s.exitsBySIGINT {
		signal.Reset(unix.SIGINT)
		signalProcess(os.Getpid(), unix.SIGINT)
		select {}
	}
	return isStarted, err
}

// finishCapture waits for the rest of the command's output, or for a termination signal. After an
// earlier signal or the loss of the lock, it waits only briefly, so that a stalled reader cannot
// hold up the next holder.
func (s *supervisor) finishCapture(hasFailed bool) {
	ctx, stop := signal.NotifyContext(context.Background(), TerminationSignals...)
	defer stop()
	s.notePendingSignals()
	if s.loss.cause != 0 || s.gotTerminationSignal {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, reportDelay)
		defer cancel()
	}
	s.job.Capture.finish(ctx, hasFailed)
}

func (s *supervisor) noteSignal(sig os.Signal) {
	s.interrupted = s.interrupted || sig == unix.SIGINT
	s.gotTerminationSignal = s.gotTerminationSignal || slices.Contains(TerminationSignals, sig)
}

// notePendingSignals records the signals that arrived too late for the main loop.
func (s *supervisor) notePendingSignals() {
	for range len(s.signals) {
		s.noteSignal(<-s.signals)
	}
}

// prepareRelease tells the job's Reclaimer how the command finished, which determines how the keyed
// lock is released. Normally the lock is released after Run returns. After Ctrl-C, however, Run may
// kill this process instead of returning (see noteInterrupt). In that case prepareRelease releases
// the lock itself.
func (s *supervisor) prepareRelease() {
	k := s.job.Reclaimer
	k.hasSurvivors = killTree(s.tree, exitTimeout) != nil
	if s.gotTerminationSignal { // the sender does not want to wait out an outage
		k.giveUpAt = boottime.Now() + s.job.lease.SessionTTL
	}
	k.isInterrupted = s.loss.cause != 0 || s.exitsBySIGINT
	if s.exitsBySIGINT {
		k.Release()
	}
}

// prepare tells the daemon the command's grace period, which is the time between the --on-loss
// signal and SIGKILL. It then waits until enough of the lease remains to start the command.
func (j *Job) prepare() (err error) {
	j.lease, err = j.readLease()
	if err == nil {
		j.lease, err = j.announceGrace(j.lease)
	}
	switch {
	case err != nil:
		return exit.Of("run", j.Path, err)
	case j.awaitLease() != nil:
		return j.startError(errLostBeforeStart)
	}
	return nil
}

// startReaper starts the helper process that runs the command (the reaper), and a thread that waits
// for that process.
func (s *supervisor) startReaper() error {
	closeFiles, err := s.job.prepareService()
	if err != nil {
		return err
	}
	defer closeFiles()

	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(ends[1])

	inherited := []int{ends[1], s.job.FD}
	if k := s.job.Reclaimer; k != nil {
		inherited = inherited[:1]
		s.job.maxOutage = k.MaxOutage
		s.job.reclaimFlags = k.Flags
		s.job.reclaimInode = k.Inode
		s.job.Env = slices.Insert(s.job.Env, 0, fmt.Sprint(keyVariable, "=", k.Key))
		s.job.Env = slices.Insert(s.job.Env, 0, pathsVariable+"="+strings.Join(k.Paths, pathsSeparator))
	}

	s.job.stdout, s.job.stderr = unix.Stdout, unix.Stderr
	if s.job.Capture != nil {
		writers, err := s.job.Capture.start()
		for _, fd := range writers {
			defer unix.Close(fd)
		}
		if err != nil {
			return err
		}
		inherited = append(inherited, writers...)
		s.job.stdout = writers[0]
		s.job.stderr = writers[len(writers)-1]
	}

	for _, fd := range inherited {
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0); err != nil {
			return err
		}
	}

	// Become a subreaper too, so that the command's descendants can be found if the reaper dies.
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return err
	}

	s.tree = descendants()
	self := s.tree.Parents
	if hasChildren() && self != nil {
		s.tree.Spared = self[0].Children() // the listener, and children from before our execve(2)
	}

	s.reaper = peer(ends[0])
	s.reaperExit = make(chan syscall.WaitStatus, 1)
	if err := s.forkReaper(ends[1]); err != nil {
		return err
	}
	if reaper, err := kill.Open(s.reaperPID); err == nil && self != nil && slices.Contains(self[0].Children(), reaper.PID) {
		// Listing the reaper as a parent keeps it from being killed along with the command.
		s.tree.Parents = append([]*kill.Process{reaper}, self...)
	}
	return nil
}

// forkReaper starts the reaper from a dedicated thread, which then waits for it and sends its exit
// status to s.reaperExit. The argument is the reaper's end of the socket pair.
func (s *supervisor) forkReaper(socket int) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread()
		var err error
		s.reaperPID, err = syscall.ForkExec("/proc/self/exe", s.job.reaperArgs(socket), &syscall.ProcAttr{
			Env: s.job.Env, Files: []uintptr{0, 1, 2},
			// Wake a stopped reaper if the supervisor dies, so that it kills the command.
			Sys: &syscall.SysProcAttr{Setpgid: !s.job.sharesGroup, Pdeathsig: unix.SIGCONT},
		})
		result <- err
		if err == nil {
			s.job.declareSoleReleaser()
			s.reaperExit <- awaitChild(s.reaperPID)
		}
	}()
	return <-result
}

// supervise is the supervisor's main loop.
func (s *supervisor) supervise() (isStarted bool, err error) {
	messages := s.reaper.receive()
	losses, lose := s.job.watchLoss()
	listenerPID := s.listener.pid
	var signals <-chan os.Signal
	var blocked, killTime <-chan struct{}
	for {
		select {
		case m, isAlive := <-messages:
			switch {
			case !isAlive:
				return true, s.handleReaperDeath()
			case m.kind == msgNotStarted:
				s.awaitReaper()
				return false, s.job.startError(unix.Errno(m.number))
			case m.kind == msgStarted:
				s.command, signals = m.number, s.signals
				kill.DeclareMonitor()
				// Without --on-blocking, leave the notices for the command, which shares the
				// descriptor.
				if s.job.OnBlocking != 0 {
					blocked = s.lock.Blocked()
				}
			case m.kind == msgHandedOver:
				s.command = m.number
			case m.kind == msgSignalled:
				s.filter.add(byReaper, unix.Signal(m.number))
			case m.kind == msgLockLost:
				s.loss.cause = cmp.Or(s.loss.cause, lossCause(m.number))
				lose(s.loss.cause)
			case m.kind == msgKilled && m.number == 0:
				// Trust the reaper's count. Checking again might mistake an exiting process for a
				// survivor.
				return true, s.reportLoss(nil)
			case m.kind == msgKilled:
				return true, s.reportLoss(s.tree.Survivors())
			case m.kind == msgExited:
				return true, s.handleCommandExit(syscall.WaitStatus(m.number))
			}
		case sig := <-signals:
			s.noteSignal(sig)
			s.filter.add(bySupervisor, sig.(unix.Signal))
			s.reaper.send(msgSignalled, int(sig.(unix.Signal)))
		case m, isAlive := <-s.listener.messages:
			if isAlive {
				s.filter.add(byListener, unix.Signal(m.number))
			} else {
				s.listener.messages, listenerPID = nil, 0
			}
		case r := <-s.filter.due:
			if !s.filter.probe(r, s.reaperPID, listenerPID) {
				s.forward(r)
			}
		case <-blocked:
			signalProcess(s.command, s.job.OnBlocking)
		case l := <-losses:
			killTime = s.handleLoss(l)
		case <-killTime:
			return true, s.reportLoss(killTree(s.tree, s.loss.killTimeout))
		}
	}
}

// forward sends a signal on to the command, unless the command has already received it directly. It
// never signals the process that started `lockfs run`, even if that process is in the command's
// process group.
func (s *supervisor) forward(r *receipt) {
	group, err := unix.Getpgid(s.command)
	isInOwnGroup := group == unix.Getpgrp()
	switch {
	case !s.filter.settle(r, isInOwnGroup) || err != nil || s.command == 0:
	case s.job.isService: // the unit's KillMode= decides who else gets it
		s.reaper.send(msgSentAlone, int(r.sig))
		signalProcess(s.command, r.sig)
	case !forwardedSignals[r.sig]:
		signalProcess(s.command, r.sig)
	case isInOwnGroup:
		s.tree.SignalOwnGroup(r.sig)
	default:
		signalProcess(-group, r.sig)
	}
}

// handleLoss starts terminating the command after its lock was lost. It tells the helper process
// that started the command to send the --on-loss signal, and returns a channel that is closed when
// SIGKILL is due. With --on-loss ignore, it only prints a message and returns nil.
func (s *supervisor) handleLoss(l loss) <-chan struct{} {
	if s.job.OnLoss == 0 {
		go func() {
			output.Linef(os.Stderr, "lockfs: run %s: %s; %s continues because of --on-loss ignore", s.job.Path, s.describeLoss(l.cause), s.job.Argv[0])
		}()
		return nil
	}
	l.cause = cmp.Or(s.loss.cause, l.cause)
	s.loss = l
	s.reaper.send(msgLockLost, int(l.cause))
	signalProcess(s.reaperPID, unix.SIGCONT)
	return l.awaitKillTime()
}

// describeLoss returns the "lock was lost" message for the user. It includes the reason if that is
// known.
func (s *supervisor) describeLoss(cause lossCause) string {
	reason := cause.Error()
	if cause == lossReported {
		answer := make(chan string, 1)
		go func() { answer <- s.lock.LossReason() }()
		select {
		case reason = <-answer:
		case <-time.After(5 * exitTimeout): // the daemon may have been stopped since
		}
	}
	if reason == "" {
		return "the lock was lost"
	}
	return "the lock was lost: " + reason
}

// reportLoss tells the user that the command was terminated, and returns ErrLost. Before returning,
// it waits briefly for the reaper (the command's parent process) to exit. The message comes first,
// because that exit closes the lock's descriptor and so can block on a suspended daemon.
func (s *supervisor) reportLoss(survivors []kill.Survivor) error {
	outcome := " was terminated"
	if survivors != nil {
		outcome = " could not be terminated completely"
	}
	exit.Report(Stderr, &exit.Error{Op: "run", Path: s.job.Path, What: s.describeLoss(cmp.Or(s.loss.cause, lossReported)),
		Do: s.job.Argv[0] + outcome + "; see lockfs status", Code: exit.Lost})
	reportSurvivors("run "+s.job.Path, survivors)
	signalProcess(s.reaperPID, unix.SIGCONT)
	select {
	case <-s.reaperExit:
	case <-time.After(2 * exitTimeout):
	}
	return ErrLost
}

// handleReaperDeath kills the command after its parent process (the reaper) has died unexpectedly.
func (s *supervisor) handleReaperDeath() error {
	survivors := killTree(s.tree, s.job.lease.SessionTTL)
	status := s.awaitReaper()
	if s.loss.cause != 0 {
		return s.reportLoss(survivors)
	}
	s.noteInterrupt(status)
	if s.exitsBySIGINT { // Ctrl-C while the reaper was starting
		return nil
	}
	code := cmp.Or(exitCode(status), exit.Software)
	exit.Report(Stderr, &exit.Error{Op: "run", Path: s.job.Path,
		What: fmt.Sprintf("its process %s has died with status %d, so %s was killed", reaperName, code, s.job.Argv[0])})
	reportSurvivors("run "+s.job.Path, survivors)
	return exit.Status(code)
}

// awaitReaper waits until the reaper (the command's parent process) has exited, and so has closed
// its copy of the lock's descriptor. It may be called repeatedly.
func (s *supervisor) awaitReaper() syscall.WaitStatus {
	status := <-s.reaperExit
	s.reaperExit <- status
	return status
}

// noteInterrupt decides whether this process should kill itself with SIGINT after Ctrl-C, instead
// of exiting normally. That is how flock(1) behaves. It matters because bash aborts a script only
// if its child is killed by the signal.
//
// The drawback is that a calling script does not see the exit code of a command that fails after
// Ctrl-C.
func (s *supervisor) noteInterrupt(status syscall.WaitStatus) {
	if !s.job.sharesGroup || exitCode(status) == 0 {
		return
	}
	signal.Stop(s.signals) // waits for signals that are being delivered
	s.notePendingSignals()
	callersGroup, _ := unix.Getpgid(os.Getppid())
	s.exitsBySIGINT = s.interrupted && (status.Signal() == unix.SIGINT || callersGroup == unix.Getpgrp())
}

// handleCommandExit converts the command's exit status to an error, which is nil for success. It
// first waits until the reaper (the command's parent process) has exited too.
func (s *supervisor) handleCommandExit(status syscall.WaitStatus) error {
	s.awaitReaper()
	s.noteInterrupt(status)
	return resultOf(status)
}

// exitCode returns a process's exit code as a shell reports it, which is 128+N if signal N killed
// it.
func exitCode(status syscall.WaitStatus) int {
	if status.Signaled() {
		return 128 + int(status.Signal())
	}
	return status.ExitStatus()
}

// startError returns the error for a command that was not started.
func (j *Job) startError(errno unix.Errno) error {
	if errno == errLostBeforeStart {
		return &exit.Error{Op: "run", Path: j.Path, What: "the lock was lost",
			Do: j.Argv[0] + " was not started; see lockfs status", Code: exit.Lost}
	}
	return NotExecuted(j.Argv[0], errno)
}

// NotExecuted returns the error for a command that could not be executed.
func NotExecuted(name string, err error) error {
	return &exit.Error{Op: "run", Path: name, What: "cannot be executed: " + err.Error(), Code: exit.Unavailable, Err: err}
}
