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

// previousRunTimeout limits how long mount.lockfs keeps retrying while a previous daemon still uses
// the data directory. This can happen because umount(8) does not wait for the daemon to exit. The
// attempts are retryInterval apart.
//
// networkTimeout limits how long it keeps retrying while an address or host name is not available
// yet, as during boot. These attempts are networkInterval apart, and the user is warned once
// networkWarnAfter has passed.
const (
	previousRunTimeout = 15 * time.Second
	networkTimeout     = 2 * time.Minute
	networkWarnAfter   = 5 * time.Second
	retryInterval      = 100 * time.Millisecond
	networkInterval    = time.Second
)

// startDaemon starts the daemon and waits until it is ready, retrying after temporary failures. It
// returns the exit code for mount.lockfs.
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
	code        int      // exit code, or -1 if killed by a signal
	output      []string // standard output
}

// startOnce starts a daemon and waits until it is ready or has exited. If a signal arrives in the
// meantime, it sends the daemon SIGTERM.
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
	d.Dir = "/"
	d.Stdout = writer
	d.Stderr = log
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
			_ = d.Process.Signal(unix.SIGTERM) // fails only if the daemon has already exited
		case o.output = <-output:
			o.ready = slices.Equal(o.output, []string{readyLine})
			if o.ready && !o.interrupted {
				return o, nil
			}
			_ = d.Wait() // the exit code below reports any failure
			o.code = d.ProcessState.ExitCode()
			return o, nil
		}
	}
}

// readyLine is the line that a daemon prints once its mounts respond.
const readyLine = "ready"

// readOutput collects a daemon's standard output until the daemon is ready or exits. Lines that say
// what the daemon is waiting for are not collected. They are printed immediately to the errs
// writer.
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

// printErrors prints the daemon's error messages, if any, and returns the exit code for mount(8).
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
