package supervise

import (
	"os"
	"slices"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/process"
)

// unknownStatus stands for the wait status of a process that another one has reaped. It is exit
// code 1, because nothing says that the process succeeded.
const unknownStatus syscall.WaitStatus = 1 << 8

// A mainProcess is the reaper's record of which process receives the forwarded signals, and ends the
// job with its exit. That is the command, unless a server has named a successor with MAINPID=, as
// it does to replace its binary.
type mainProcess struct {
	command    int
	supervisor peer
	notifier   *notifier               // nil if the manager does not listen
	exited     chan syscall.WaitStatus // receives one status

	mu               sync.Mutex
	pid              int // 0 once the job has ended
	hasCommandExited bool
}

func newMainProcess(command int, supervisor peer, n *notifier) *mainProcess {
	m := &mainProcess{command: command, supervisor: supervisor, notifier: n, exited: make(chan syscall.WaitStatus, 1), pid: command}
	if n != nil {
		go n.serve(m)
	}
	return m
}

func (m *mainProcess) currentPID() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.pid
}

// awaitCommand reaps the command. It must run on the thread that has started it.
func (m *mainProcess) awaitCommand() {
	status := awaitChild(m.command)
	if m.notifier != nil {
		m.notifier.flush(m)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.hasCommandExited = true
	if m.pid == m.command {
		m.end(status)
	}
}

// handOver makes another process the main one, provided that it descends from the reaper.
func (m *mainProcess) handOver(successor int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	pidfd, err := unix.PidfdOpen(successor, 0)
	if err != nil {
		return // it has exited
	}
	if m.pid == 0 || !isDescendant(successor) {
		unix.Close(pidfd)
		return
	}

	m.setPID(successor)
	if successor == m.command { // it takes over again, and awaitCommand is still waiting
		unix.Close(pidfd)
		return
	}
	go m.awaitSuccessor(successor, pidfd)
}

func (m *mainProcess) awaitSuccessor(pid, pidfd int) {
	defer unix.Close(pidfd)
	process.AwaitExit(pidfd, -1)
	m.notifier.flush(m)

	m.mu.Lock()
	defer m.mu.Unlock()
	var status syscall.WaitStatus
	reaped, _ := syscall.Wait4(pid, &status, unix.WNOHANG, nil) // fails if its parent is still alive
	switch {
	case m.pid != pid: // it has handed over in turn
	case reaped == pid:
		m.end(status)
	case m.hasCommandExited:
		m.end(unknownStatus)
	default: // the command has seen it exit, and can carry on or pass its status on
		m.setPID(m.command)
	}
}

// reapOrphans is like reapReparented, but leaves a successor to awaitSuccessor.
func (m *mainProcess) reapOrphans() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.pid == m.command || m.pid == 0 {
		reapReparented()
		return
	}
	for _, orphan := range process.ChildrenOfThread(uint32(os.Getpid())) {
		if int(orphan) != m.pid {
			_, _ = syscall.Wait4(int(orphan), nil, unix.WNOHANG|unix.WNOTHREAD, nil) // most are still running
		}
	}
}

func (m *mainProcess) setPID(pid int) {
	m.pid = pid
	m.supervisor.send(msgHandedOver, pid)
}

func (m *mainProcess) end(status syscall.WaitStatus) {
	m.pid = 0
	m.exited <- status
}

// isDescendant reports whether a process descends from this one.
func isDescendant(pid int) bool {
	return pid > 0 && slices.Contains(process.Ancestors(uint32(pid)), uint32(os.Getpid()))
}
