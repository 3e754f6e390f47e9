package supervise

import (
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// A Command is a program that runs without a lock.
type Command struct {
	Binary                string
	Argv                  []string
	Stdin, Stdout, Stderr *os.File
	SharesGroup           bool          // it stays in the caller's process group
	Grace                 time.Duration // the time between SIGTERM and SIGKILL

	// IsMain says that this process exists to run the command, and stands in for it in a service.
	// Any other command is one of the service's helpers. At most one may be main.
	IsMain bool

	// These are as in a Job.
	TerminatesChildren, TerminatesChildrenOnFailure bool
}

// A Child is a Command that has been started. It runs below a reaper, as a Job does, so it and all
// its descendants are killed if this process dies. If a signal kills it, its descendants are
// terminated. Those that it leaves behind after a normal exit keep running, unless the Command says
// otherwise.
type Child struct {
	// Ended is closed when the command itself has exited, or its termination has begun.
	Ended <-chan struct{}
	// Exited receives its result once its descendants are dealt with. That is nil, or an error whose
	// exit.Code is the command's exit code, or 128+N after signal N.
	Exited <-chan error

	pid atomic.Int64

	mu     sync.Mutex
	reaper peer // noReaper once the socket is closed
}

const (
	noReaper peer = -1
	// childKillTimeout limits the wait for killed processes, which may be stuck in the kernel.
	childKillTimeout = 5 * time.Second
)

// Start starts a command. It can be called any number of times in a process.
func Start(c Command) (*Child, error) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	reaperExit, err := c.forkReaper(ends[1])
	if err != nil {
		unix.Close(ends[0])
		return nil, err
	}

	ended, exited := make(chan struct{}), make(chan error, 1)
	child := &Child{Ended: ended, Exited: exited, reaper: peer(ends[0])}
	started := make(chan error, 1)
	go func() { exited <- child.follow(reaperExit, started, sync.OnceFunc(func() { close(ended) })) }()
	if err := <-started; err != nil {
		return nil, err
	}
	return child, nil
}

// forkReaper starts the reaper, and returns a channel for its exit status. It closes socket.
func (c Command) forkReaper(socket int) (<-chan syscall.WaitStatus, error) {
	defer unix.Close(socket)
	if _, err := unix.FcntlInt(uintptr(socket), unix.F_SETFD, 0); err != nil {
		return nil, err
	}
	job := Job{
		Binary: c.Binary, Argv: c.Argv, FD: noLock, OnLoss: unix.SIGTERM, Grace: c.Grace,
		stdout: unix.Stdout, stderr: unix.Stderr, sharesGroup: c.SharesGroup,
		lease: lease.Reading{Deadline: boottime.Never, SessionTTL: childKillTimeout},

		TerminatesChildren: c.TerminatesChildren, TerminatesChildrenOnFailure: c.TerminatesChildrenOnFailure, isHelper: !c.IsMain,
	}
	closeFiles, err := job.prepareService()
	if err != nil {
		return nil, err
	}
	defer closeFiles()

	attributes := &syscall.ProcAttr{
		Env: os.Environ(), Files: []uintptr{c.Stdin.Fd(), c.Stdout.Fd(), c.Stderr.Fd()},
		Sys: &syscall.SysProcAttr{Setpgid: !c.SharesGroup, Pdeathsig: unix.SIGCONT},
	}

	result, status := make(chan error), make(chan syscall.WaitStatus, 1)
	go func() {
		runtime.LockOSThread() // for Pdeathsig
		defer runtime.UnlockOSThread()
		pid, err := syscall.ForkExec("/proc/self/exe", job.reaperArgs(socket), attributes)
		runtime.KeepAlive(c)
		result <- err
		if err == nil {
			status <- awaitChild(pid)
		}
	}()
	return status, <-result
}

// follow handles the reaper's messages until it has exited, and returns the command's result.
func (c *Child) follow(reaperExit <-chan syscall.WaitStatus, started chan<- error, noteEnd func()) error {
	defer c.closeSocket()
	defer noteEnd()
	var startErr error = unix.ECHILD           // unless the reaper lives to tell
	status := syscall.WaitStatus(unix.SIGKILL) // the kernel kills the command if the reaper dies

	for messages := c.reaper.receive(); messages != nil || reaperExit != nil; {
		select {
		case <-reaperExit:
			// A process that was forked together with the reaper may have a copy of its socket.
			_ = unix.Shutdown(int(c.reaper), unix.SHUT_RD)
			reaperExit = nil
		case m, isOpen := <-messages:
			switch {
			case !isOpen:
				messages = nil
			case m.kind == msgStarted:
				c.pid.Store(int64(m.number))
				startErr = nil
				started <- nil
			case m.kind == msgHandedOver:
				c.pid.Store(int64(m.number))
			case m.kind == msgNotStarted:
				startErr = unix.Errno(m.number)
			case m.kind == msgEnded, m.kind == msgLockLost:
				noteEnd()
			case m.kind == msgExited:
				status = syscall.WaitStatus(m.number)
			}
		}
	}
	if startErr != nil {
		started <- startErr
	}
	return resultOf(status)
}

func (c *Child) closeSocket() {
	c.mu.Lock()
	defer c.mu.Unlock()
	unix.Close(int(c.reaper))
	c.reaper = noReaper
}

// PID returns the command's process, or the successor that it has named with MAINPID=.
func (c *Child) PID() int { return int(c.pid.Load()) }

// Signal sends a signal to the command alone, unless it has ended.
func (c *Child) Signal(sig unix.Signal) {
	select {
	case <-c.Ended:
	default:
		signalProcess(c.PID(), sig)
	}
}

// Terminate sends SIGTERM to the command and all its descendants, and SIGKILL after the grace period.
// It does not wait for them.
func (c *Child) Terminate() { c.send(msgLockLost, int(lossReported)) }

// NoteGroupSignal says that the command's whole process group has received a signal. If the command
// dies of it, the descendants that handle it get as much time as they need.
func (c *Child) NoteGroupSignal(sig unix.Signal) { c.send(msgSignalled, int(sig)) }

func (c *Child) send(kind messageKind, number int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reaper != noReaper {
		c.reaper.send(kind, number)
	}
}
