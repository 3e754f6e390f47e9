package fstab

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/daemon"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

// previousRunTimeout is how long mount.lockfs waits for an earlier daemon that still uses the data
// directory, since umount(8) does not wait for its end. networkTimeout is how long it waits for an
// address or a name that is not there yet, as while the machine boots; after networkPatience it
// says so. The intervals are the times between two attempts.
const (
	previousRunTimeout = 15 * time.Second
	networkTimeout     = 2 * time.Minute
	networkWarnAfter   = 5 * time.Second
	retryInterval      = 100 * time.Millisecond
	networkInterval    = time.Second
)

// startDaemon starts the daemon and waits until it is ready or has ended. It returns the exit code
// of mount.lockfs.
func (r request) startDaemon(errs io.Writer) int {
	log, err := openLog(r.log)
	if err != nil {
		output.Linef(errs, "%s: %v; choose another file with -o log=FILE", Name, err)
		return exitUsage
	}
	defer log.Close()
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, unix.SIGINT, unix.SIGTERM, unix.SIGHUP)
	defer signal.Stop(signals)
	said := false
	pause := retryInterval
	for began := time.Now(); ; time.Sleep(pause) {
		o, err := r.startOnce(log, errs, signals)
		if err != nil {
			output.Linef(errs, "%s: %v", Name, err)
			return exitSystem
		}
		waited := time.Since(began)
		switch {
		case o.interrupted, o.code != exit.Unavailable && o.code != exit.TryLater, o.code == exit.Unavailable && waited > previousRunTimeout,
			waited > networkTimeout:
			return o.printErrors(errs)
		case o.code == exit.TryLater:
			pause = networkInterval
		}
		if o.code == exit.TryLater && waited > networkWarnAfter && !said {
			said = true
			output.Linef(errs, "%s: %s%s", Name, daemon.WaitingPrefix, strings.Join(o.output, "; "))
		}
	}
}

// A startResult is the result of one attempt to start a daemon.
type startResult struct {
	ready       bool
	interrupted bool
	code        int      // exit code, -1 after a signal
	output      []string // standard output
}

// startOnce starts a daemon and waits until it is ready or has ended.
func (r request) startOnce(log *os.File, errs io.Writer, signals <-chan os.Signal) (o startResult, err error) {
	self, err := os.Executable() // the lockfs binary, even if mount.lockfs is a link to it
	if err != nil {
		return o, err
	}
	reader, writer, err := os.Pipe()
	if err != nil {
		return o, err
	}
	defer reader.Close()
	d := exec.Command(self, r.daemonArguments()...)
	d.Args[0] = "lockfs"
	d.Env = daemon.AwaitedEnvironment()
	d.Dir, d.Stdout, d.Stderr = "/", writer, log
	d.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = d.Start()
	writer.Close()
	if err != nil {
		return o, err
	}
	output := make(chan []string, 1)
	go func() { output <- readOutput(reader, errs) }()
	for {
		select {
		case <-signals:
			o.interrupted = true
			_ = d.Process.Signal(unix.SIGTERM) // fails if the daemon has already ended
		case o.output = <-output:
			o.ready = slices.Equal(o.output, []string{readyLine})
			if o.ready && !o.interrupted {
				return o, nil
			}
			_ = d.Wait() // the exit code has the result
			o.code = d.ProcessState.ExitCode()
			return o, nil
		}
	}
}

// readyLine is the line that a daemon prints when its mounts answer.
const readyLine = "ready"

// readOutput reads the output of a daemon until it is ready or ends. It prints at once what the
// daemon waits for.
func readOutput(r io.Reader, errs io.Writer) (lines []string) {
	in := bufio.NewScanner(r)
	for in.Scan() {
		if strings.HasPrefix(in.Text(), daemon.WaitingPrefix) {
			output.Linef(errs, "%s: %s", Name, in.Text())
			continue
		}
		lines = append(lines, in.Text())
		if in.Text() == readyLine && len(lines) == 1 {
			break
		}
	}
	return lines
}

// printErrors prints why the daemon did not start, and returns the exit code for mount(8).
func (o startResult) printErrors(errs io.Writer) int {
	for _, line := range o.output {
		if line != readyLine {
			fmt.Fprintln(errs, line)
		}
	}
	switch {
	case o.interrupted:
		return exitInterrupted
	case o.ready:
		return 0
	case o.code == exit.Usage:
		return exitUsage
	case len(o.output) == 0:
		output.Linef(errs, "%s: the daemon exited before it was ready; see its log", Name)
	}
	return exitNotMounted
}
