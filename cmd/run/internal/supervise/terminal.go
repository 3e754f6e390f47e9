package supervise

import (
	"errors"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A terminal is the controlling terminal of the session. Only its foreground process group can read
// from it and gets the signals of Ctrl-C and Ctrl-Z. The command has a process group of its own. So
// run lends it the terminal, as a shell with job control does, if run's own job is in the
// foreground. A signal that stops or interrupts the command is also meant for the rest of that job:
// the script that calls run, or the other processes of its pipeline.
//
//	run alone, or called by a script   run lends the terminal from the start
//	run in a pipeline, or with &       run lends it when the command needs it (SIGTTIN, SIGTTOU):
//	                                   until then the rest of the job may use it
type terminal struct {
	fd           int  // -1 without a terminal; then all methods do nothing
	lendsAtStart bool // lend the terminal when the command starts
	isLent       bool
	command      command
	group        int // process group of the command when the terminal was lent to it

	checkTime  <-chan time.Time // fires when followCommand is due
	checkPause time.Duration
}

// openTerminal opens the controlling terminal, if there is one.
func openTerminal() *terminal {
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return &terminal{fd: -1}
	}
	// in a script, & also redirects standard input
	_, noInput := unix.IoctlGetTermios(0, unix.TCGETS)
	var out unix.Stat_t
	isPiped := unix.Fstat(1, &out) == nil && out.Mode&unix.S_IFMT == unix.S_IFIFO
	return &terminal{fd: fd, lendsAtStart: noInput == nil && !isPiped || startedIgnoring(unix.SIGTTIN)}
}

// startedIgnoring reports whether this process was started with sig ignored; the command inherits
// that. os/signal knows it for few signals only. An interactive shell ignores the signals of the
// terminal in $(…), where a background read fails and does not ask for the terminal.
func startedIgnoring(sig unix.Signal) bool {
	status, _ := os.ReadFile("/proc/self/status")
	_, rest, _ := strings.Cut(string(status), "\nSigIgn:\t")
	line, _, _ := strings.Cut(rest, "\n")
	mask, _ := strconv.ParseUint(line, 16, 64)
	return mask&(1<<(uint(sig)-1)) != 0
}

// commandStarted notes the command and lends it the terminal, if that is due at the start.
func (t *terminal) commandStarted(c command) {
	t.command = c
	if t.lendsAtStart {
		t.lend()
	}
}

// continueCommand continues the command after this process was continued, in the foreground or
// background.
func (t *terminal) continueCommand() {
	if !t.lendsAtStart || !t.lend() {
		t.command.signalGroup(unix.SIGCONT)
	}
}

// lend makes the process group of the command the foreground group and continues it, since it may
// have been stopped for reading too early. It returns false and does nothing if the terminal
// belongs to another job.
func (t *terminal) lend() bool {
	foreground, err := unix.IoctlGetInt(t.fd, unix.TIOCGPGRP)
	group := t.command.group()
	t.isLent = err == nil && (foreground == unix.Getpgrp() || foreground == t.group || foreground == group)
	if t.isLent {
		t.group = group
		t.checkPause = firstCheckPause
		t.checkTime = time.After(t.checkPause)
		// the command has left the session; its signals come through this process
		if group != 0 && t.setForeground(group) != nil {
			t.takeBack()
		}
		t.command.signalGroup(unix.SIGCONT)
		return true
	}
	return false
}

// The kernel does not tell when a command makes a process group of its own, as timeout(1) does at
// its start. So followCommand looks at growing intervals.
const firstCheckPause, lastCheckPause = 2 * time.Millisecond, time.Second

// followCommand passes the terminal on to the new process group of the command, if it has one.
func (t *terminal) followCommand() {
	if !t.isLent {
		return
	}
	t.checkPause = min(2*t.checkPause, lastCheckPause)
	t.checkTime = time.After(t.checkPause)
	foreground, err := unix.IoctlGetInt(t.fd, unix.TIOCGPGRP)
	// a shell takes it by itself
	if group := t.command.group(); err == nil && foreground == t.group && group != 0 && group != t.group {
		t.lend()
	}
}

// takeBack makes this process's own group the foreground group again. It returns false if the
// terminal was not lent.
func (t *terminal) takeBack() bool {
	had := t.isLent
	if had {
		_ = t.setForeground(unix.Getpgrp()) // fails if the terminal was hung up
		t.isLent = false
	}
	return had
}

// commandStopped handles a command that the signal by stopped. Either the command needs the
// terminal and gets it, or the whole job stops, this process included, until the shell continues
// it.
func (t *terminal) commandStopped(by unix.Signal) {
	wants := by == unix.SIGTTIN || by == unix.SIGTTOU
	if t.fd < 0 || wants && t.lend() {
		return
	}
	t.takeBack()
	switch {
	case wants:
	case t.lendsAtStart:
		by = unix.SIGTSTP
	default:
		by = unix.SIGTTOU // SIGTSTP is forwarded in this case and would not stop this process
	}
	signalProcess(0, by)
}

// endBySIGINT ends this process by SIGINT, as the command ended, or with pid 0 the whole job. A
// shell continues its script after a command that merely exits with 130. endBySIGINT returns if
// there is no terminal or the signal is ignored.
func (t *terminal) endBySIGINT(pid int) {
	if t.fd < 0 || signal.Ignored(unix.SIGINT) {
		return
	}
	signal.Reset(unix.SIGINT)
	signalProcess(pid, unix.SIGINT)
	select {}
}

// setForeground sets the foreground process group. It blocks SIGTTOU, which the kernel sends to a
// background process that does this.
func (t *terminal) setForeground(group int) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var ttou, old unix.Sigset_t
	ttou.Val[0] = 1 << (uint(unix.SIGTTOU) - 1)
	if err := unix.PthreadSigmask(unix.SIG_BLOCK, &ttou, &old); err != nil {
		return err
	}
	return errors.Join(unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, group), unix.PthreadSigmask(unix.SIG_SETMASK, &old, nil))
}
