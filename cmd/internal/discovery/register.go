package discovery

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
)

const (
	// leaveTimeout limits the wait for the member to leave the list.
	leaveTimeout = 2 * time.Second
	// witnessTimeout is how long the holder may take to report a signal that it has also received.
	witnessTimeout = 200 * time.Millisecond
	// serverGrace lets a server finish its requests after a signal has killed the script that started it.
	serverGrace = 90 * time.Second
)

var (
	// keyboardSignals are the stop signals that a terminal sends to the whole process group.
	keyboardSignals = []os.Signal{syscall.SIGINT, syscall.SIGQUIT}
	stopSignals     = []os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT}
	otherSignals    = []os.Signal{syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM, syscall.SIGWINCH}
)

// A registrar is the main process of `lockfs register`. It never accesses the mount.
type registrar struct {
	registration registration
	check        *healthCheck // nil without --check
	program      *program     // nil without a command
	stopDelay    time.Duration

	child      *supervise.Child
	holder     *holderLink
	status     *statusPrinter
	stopCheck  func()
	wasListed  bool
	isStopping bool

	delayedSignal syscall.Signal   // the first stop signal, until stopDelay has passed
	delayEnd      <-chan time.Time // nil unless there is a delayedSignal
}

// run returns when the command has exited or, without one, after a signal or a refusal.
func (r *registrar) run() error {
	signals := make(chan os.Signal, 16)
	catchSignals(signals, slices.Concat(stopSignals, otherSignals))
	if r.program != nil && supervise.IsService() {
		catchSignals(signals, append(supervise.ServiceSignals(), syscall.SIGCONT))
	}
	supervise.SurviveBrokenPipes()

	var ended <-chan struct{}
	var exited <-chan error
	if r.program != nil {
		var err error
		if r.child, err = r.program.start(os.Stdin, serverGrace); err != nil {
			return err
		}
		ended, exited = r.child.Ended, r.child.Exited
	}

	r.status = startStatusPrinter(string(r.registration.Path))
	r.holder = startHolder(r.registration)
	results := r.startCheck()
	defer r.leave()

	for {
		select {
		case <-ended: // its other processes may take a while to follow
			ended = nil
			r.leave()
		case result := <-exited:
			return result
		case <-r.delayEnd:
			r.forwardDelayedSignal()
		case sig := <-signals:
			if r.child != nil {
				r.forward(sig)
			} else if sig == syscall.SIGHUP || slices.Contains(stopSignals, sig) {
				return nil
			}
		case err := <-results:
			r.handleCheck(err)
		case report := <-r.holder.reports:
			if err := r.handleReport(report); err != nil {
				return err
			}
		}
	}
}

// catchSignals leaves out the signals that were ignored at the start, as under nohup(1), so that
// the command ignores them too.
func catchSignals(channel chan<- os.Signal, signals []os.Signal) {
	for _, sig := range signals {
		if !signal.Ignored(sig) {
			signal.Notify(channel, sig)
		}
	}
}

// startCheck returns the results of the checks. Without --check, it has the member listed right away.
func (r *registrar) startCheck() <-chan error {
	results := make(chan error)
	ctx, cancel := context.WithCancel(context.Background())
	r.stopCheck = cancel
	if r.check == nil {
		r.holder.send(orderList)
	} else {
		go r.check.repeat(ctx, results)
	}
	return results
}

func (r *registrar) handleCheck(err error) {
	if r.isStopping {
		return
	}
	if err == nil {
		r.holder.send(orderList)
		return
	}
	r.holder.send(orderUnlist)
	r.status.noteProblem(checkProblem, "not listed: "+err.Error())
}

// handleReport returns an error if register should give up. It does so only if it has no command to
// look after, and if its arguments have never worked.
func (r *registrar) handleReport(report report) error {
	switch {
	case r.isStopping:
	case report.Kind == reportListed:
		r.wasListed = true
		r.status.noteListed()
	case report.RefusalCode != 0 && r.child == nil && !r.wasListed:
		return &exit.Error{Op: "register", Path: string(r.registration.Path), What: report.Problem, Code: report.RefusalCode}
	case report.IsOutage && r.wasListed:
		r.status.noteProblem(report.Problem, "cannot renew: "+report.Problem)
	default:
		r.status.noteProblem(report.Problem, "not listed: "+report.Problem)
	}
	return nil
}

// forward passes a signal on to the command. Before the first that asks it to stop, the member leaves
// the list, and the followers get stopDelay to notice. A second one ends that wait.
func (r *registrar) forward(sig os.Signal) {
	isStop := slices.Contains(stopSignals, sig)
	shouldDelay := isStop && !r.isStopping
	if isStop {
		r.leave()
	}
	switch {
	case r.hasReachedCommand(sig):
		r.child.NoteGroupSignal(sig.(syscall.Signal))
	case shouldDelay && r.wasListed:
		r.delayedSignal = sig.(syscall.Signal)
		r.delayEnd = time.After(r.stopDelay)
	case isStop && r.delayEnd != nil:
		r.delayedSignal = sig.(syscall.Signal)
		r.forwardDelayedSignal()
	default:
		r.child.Signal(sig.(syscall.Signal))
	}
}

func (r *registrar) forwardDelayedSignal() {
	r.delayEnd = nil
	r.child.Signal(r.delayedSignal)
}

// hasReachedCommand reports whether a signal went to our whole process group, as Ctrl-C does. Many
// servers take a second one for an order to abort. The holder is in the group, and serves as a
// witness.
func (r *registrar) hasReachedCommand(sig os.Signal) bool {
	if !slices.Contains(keyboardSignals, sig) {
		return false
	}
	if group, err := syscall.Getpgid(r.child.PID()); err != nil || group != syscall.Getpgrp() {
		return false
	}
	select {
	case <-r.holder.signalled:
		return true
	case <-time.After(witnessTimeout):
		return false
	}
}

// leave takes the member off the list for good. Calls after the first do nothing.
func (r *registrar) leave() {
	if r.isStopping {
		return
	}
	r.isStopping = true
	r.holder.send(orderLeave)
	r.stopCheck()

	timeout := time.After(leaveTimeout)
	for {
		select {
		case report := <-r.holder.reports: // the holder's answer may be queued behind these
			r.wasListed = r.wasListed || report.Kind == reportListed
		case <-r.holder.hasLeft:
			return
		case <-timeout:
			return
		}
	}
}

// checkProblem is the topic of all failures of the check, whose output may differ each time.
const checkProblem = "check"

// A statusPrinter says when the member is not listed and why, and when it is back. It never blocks,
// so that a stalled standard error cannot hold up a signal.
type statusPrinter struct {
	lines chan string
	topic string // of the last problem; empty once the member is listed
}

func startStatusPrinter(path string) *statusPrinter {
	p := &statusPrinter{lines: make(chan string, 16)}
	go func() {
		for line := range p.lines {
			output.Linef(os.Stderr, "lockfs: register %s: %s", path, line)
		}
	}()
	return p
}

// noteProblem prints a problem, unless the previous one had the same topic.
func (p *statusPrinter) noteProblem(topic, problem string) {
	if topic != p.topic {
		p.topic = topic
		p.print(problem)
	}
}

func (p *statusPrinter) noteListed() {
	if p.topic != "" {
		p.topic = ""
		p.print("listed")
	}
}

func (p *statusPrinter) print(line string) {
	select {
	case p.lines <- line:
	default:
	}
}
