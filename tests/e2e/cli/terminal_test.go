package cli

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// A terminal is a pseudo-terminal together with the program running in it.
type terminal struct {
	t      *testing.T
	master *os.File
	cmd    *exec.Cmd

	mu      sync.Mutex
	text    strings.Builder
	changed chan struct{}
}

// inTerminal starts a program as a session leader, with a new pseudo-terminal as its controlling
// terminal.
func inTerminal(t *testing.T, env []string, argv ...string) *terminal {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	slave, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer slave.Close()

	w := &terminal{t: t, master: master, cmd: exec.Command(argv[0], argv[1:]...), changed: make(chan struct{}, 1)}
	w.cmd.Stdin, w.cmd.Stdout, w.cmd.Stderr = slave, slave, slave
	w.cmd.Env = env
	w.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	// These signals are ignored if the tests run in the background of a script or under nohup.
	// Installing a handler restores their default action in the child program.
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGHUP} {
		if signal.Ignored(sig) {
			signal.Notify(make(chan os.Signal, 1), sig)
		}
	}
	if err := w.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = w.cmd.Process.Kill()
		master.Close()
	})

	go func() {
		buffer := make([]byte, 4096)
		for {
			n, err := master.Read(buffer)
			w.mu.Lock()
			w.text.Write(buffer[:n])
			w.mu.Unlock()
			select {
			case w.changed <- struct{}{}:
			default:
			}
			if err != nil {
				return
			}
		}
	}()
	return w
}

func (w *terminal) typeText(s string) {
	w.t.Helper()
	if _, err := w.master.WriteString(s); err != nil {
		w.t.Fatal(err)
	}
}

// awaitText waits until the terminal has displayed the given text, and discards the output up to
// that point.
func (w *terminal) awaitText(want string) {
	w.t.Helper()
	over := time.After(time.Minute)
	for {
		w.mu.Lock()
		_, rest, found := strings.Cut(w.text.String(), want)
		if found {
			w.text.Reset()
			w.text.WriteString(rest)
		}
		text := w.text.String()
		w.mu.Unlock()
		if found {
			return
		}
		select {
		case <-w.changed:
		case <-over:
			w.t.Fatalf("the terminal does not show %q, but %q", want, text)
		}
	}
}

// promptWithLock starts a daemon and an interactive shell in a terminal, and waits for the prompt.
// lock is a path in the daemon's mount.
func promptWithLock(t *testing.T) (w *terminal, lock string, d *daemon) {
	t.Helper()
	harness.NeedMounts(t)
	bin := publicBinary(t)
	d = &daemon{dir: t.TempDir(), mounts: filepath.Join(bin, "mounts"), path: bin + ":" + os.Getenv("PATH")}
	t.Cleanup(d.kill)
	if err := d.start([]string{"--drain", "1s"}); err != nil {
		t.Fatal(err)
	}
	env := append(os.Environ(), "PATH="+d.path, "PS1=prompt> ", "TERM=dumb")
	w = inTerminal(t, env, "bash", "--norc", "--noprofile", "-i")
	w.awaitText("prompt> ")
	return w, filepath.Join(d.point("lock"), "a"), d
}

// exitShell exits the shell and then stops the daemon.
func (w *terminal) exitShell(d *daemon) {
	w.t.Helper()
	w.typeText("exit\r")
	if err := w.cmd.Wait(); err != nil {
		w.t.Error(err)
	}
	if err := d.stop(); err != nil {
		w.t.Error(err)
	}
}

// lineReader is a command that echoes each input line. It announces when it has started, because
// the shell would consume any input typed before that.
const lineReader = ` bash -c 'echo now he""re; while read -r l; do echo got $l; done'`

// suspend types Ctrl-Z and waits until every process of the job has stopped. Waiting for the prompt
// is not enough, because the shell prints it as soon as its direct child stops. Another process of
// the job could still be running and consume the next keystrokes. This race is not specific to
// `lockfs run`; flock(1) has it too.
func (w *terminal) suspend() {
	w.t.Helper()
	group, err := unix.IoctlGetUint32(int(w.master.Fd()), unix.TIOCGPGRP)
	if err != nil {
		w.t.Fatal(err)
	}
	w.typeText(ctrlZ)
	w.awaitText("Stopped")
	w.awaitText("prompt> ")
	w.awaitNoProcess("-g", fmt.Sprint(group), "-r", "R,S,D")
}

// awaitCommand waits until the command of `lockfs run` has printed its startup message, and the
// run-reaper helper process has left the terminal's session. The helper leaves just after it starts
// the command. Until then, it too would receive the signals that are meant for the job.
func (w *terminal) awaitCommand() {
	w.t.Helper()
	w.awaitText("now here\r\n")
	w.awaitNoProcess("-s", fmt.Sprint(w.cmd.Process.Pid), "-x", "run-reaper")
}

// awaitNoProcess waits until pgrep(1) finds nothing with these arguments.
func (w *terminal) awaitNoProcess(args ...string) {
	w.t.Helper()
	fixture.NeedPrograms(w.t, "pgrep")
	harness.WaitUntil(w.t, time.Minute, "no process for pgrep "+strings.Join(args, " "), func() (string, bool) {
		pgrep := exec.Command("pgrep", append([]string{"-a"}, args...)...)
		found, err := pgrep.CombinedOutput()
		return fmt.Sprintf("%s%v", found, err), pgrep.ProcessState.ExitCode() == 1
	})
}

// continueLineReader resumes the stopped lineReader script with `fg`. It waits until the shell has
// printed the job's command line, so that further input goes to the script and not to the shell.
//
// The script cannot announce itself from a SIGCONT trap instead. If the signal arrives just before
// read(2), bash runs the trap only after the next line of input.
func (w *terminal) continueLineReader() {
	w.t.Helper()
	w.typeText("fg\r")
	w.awaitText("fg\r\n")
	w.awaitText(lineReader + "\r\n")
}

// TestTerminal checks that the command of `lockfs run` controls the terminal. The command can read
// input, Ctrl-C interrupts it, and Ctrl-Z stops both it and `lockfs run` as one shell job.
func TestTerminal(t *testing.T) {
	w, lock, d := promptWithLock(t)
	w.typeText("lockfs run " + lock + lineReader + "\r")
	w.awaitText("now here\r\n")
	w.typeText("hello\r")
	w.awaitText("got hello\r\n")

	w.suspend()
	w.continueLineReader()
	w.typeText("there\r")
	w.awaitText("got there\r\n")
	w.typeText("\x03") // Ctrl-C
	w.awaitText("prompt> ")
	w.typeText("echo code $?\r")
	w.awaitText("code 130")
	w.awaitText("prompt> ")
	w.typeText("flock -n " + lock + " echo is free\r")
	w.awaitText("is free\r\n")
	w.exitShell(d)
}

// TestCtrlCFollowsTheCommand checks that Ctrl-C reaches a command that has left the terminal's
// foreground process group.
func TestCtrlCFollowsTheCommand(t *testing.T) {
	w, lock, d := promptWithLock(t)
	for _, wrapper := range []string{" timeout 1000", " setsid"} {
		w.typeText("lockfs run " + lock + wrapper + ` sh -c 'echo now he""re; exec sleep 1000'` + "\r")
		w.awaitCommand()
		w.typeText("\x03") // Ctrl-C
		w.awaitText("prompt> ")
		w.typeText("echo code $?\r")
		w.awaitText("code 130")
		w.awaitText("prompt> ")
	}
	w.exitShell(d)
}

// TestTerminalInBackground checks that a command in the background gets the terminal when its job
// is brought to the foreground.
func TestTerminalInBackground(t *testing.T) {
	w, lock, d := promptWithLock(t)
	reader := "lockfs run " + lock + lineReader
	stopsForReading := func() {
		w.typeText("until jobs | grep Stop''ped; do sleep 0.1; done\r")
		w.awaitText("Stopped")
		w.awaitText("prompt> ")
		w.continueLineReader()
		w.typeText("hello\r")
		w.awaitText("got hello\r\n")
		w.typeText("\x04") // Ctrl-D
		w.awaitText("prompt> ")
	}
	w.typeText(reader + "\r")
	w.awaitText("now here\r\n")
	w.suspend()
	w.typeText("bg\r")
	w.awaitText("prompt> ")
	stopsForReading()

	w.typeText(reader + " &\r")
	w.awaitText("now here\r\n")
	stopsForReading()
	w.exitShell(d)
}

// TestTerminalAfterStopAndKill stops the job and then kills the command, as a fence would.
// `lockfs run` must release its lock and exit, instead of remaining as a stopped job.
func TestTerminalAfterStopAndKill(t *testing.T) {
	w, lock, d := promptWithLock(t)
	pidFile := filepath.Join(t.TempDir(), "pid")
	w.typeText("lockfs run " + lock + " sh -c 'echo $$ >" + pidFile + `; echo now he""re; read l; kill -STOP 0'` + "\r")
	w.awaitCommand()
	w.typeText("\r")
	w.awaitText("Stopped")
	w.awaitText("prompt> ")
	w.typeText("kill -KILL $(<" + pidFile + "); flock " + lock + " echo is fr''ee\r")
	w.awaitText("is free\r\n")
	w.typeText("while jobs | grep -q Stop''ped; do sleep 0.1; done; echo no jo''bs\r")
	w.awaitText("no jobs\r\n")
	w.exitShell(d)
}

// TestTerminalOfScript checks that Ctrl-C interrupts not only the current command, but also the
// script that called `lockfs run`.
func TestTerminalOfScript(t *testing.T) {
	w, lock, d := promptWithLock(t)
	for _, end := range []string{"", " | cat"} {
		w.typeText("bash -c 'for i in 1 2; do lockfs run " + lock + ` bash -c "echo now he""re; sleep 60"; echo went "on"; done'` + end + "\r")
		w.awaitText("now here\r\n")
		w.typeText("\x03")
		w.awaitText("prompt> ")
		w.typeText("echo code ${PIPESTATUS[0]}\r")
		w.awaitText("code 130")
		w.awaitText("prompt> ")
	}
	w.exitShell(d)
}

// TestTerminalOfPipeline checks that the command and the next program of a pipeline, such as less,
// can both read from the terminal.
func TestTerminalOfPipeline(t *testing.T) {
	w, lock, d := promptWithLock(t)
	reads := ` bash -c 'read -r text; echo now he""re; read -r l </dev/tty; echo $text and $l'`
	for _, line := range []string{
		"lockfs run " + lock + " bash -c 'while echo text; do sleep 0.1; done' |" + reads,
		"echo text | lockfs run " + lock + reads,
	} {
		w.typeText(line + "\r")
		w.awaitText("now here\r\n")
		w.typeText("hello\r")
		w.awaitText("text and hello\r\n")
		w.awaitText("prompt> ")
	}
	w.exitShell(d)
}
