package guard

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/history"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
)

// retryPause is how long the guard waits before retrying a failed operation.
const retryPause = 200 * time.Millisecond

// commandPath is the PATH for fence commands (HolderSpec.Commands).
const commandPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// terminate starts terminating a holder. If termination is already in progress, the call can only
// move the deadline earlier. Termination is final, even if the lease is renewed afterwards.
func (g *guard) terminate(h *holder, reason string, deadline time.Duration) {
	if h.isTerminating() {
		h.deadline = min(h.deadline, deadline)
		return
	}
	g.leaveGroup(h)
	h.reason, h.deadline = cmp.Or(reason, "its lock is lost"), deadline
	if h.Watchdog != nil {
		g.overdue[h] = true
	}
	go g.awaitDeath(h, g.startKillAttempts(h))
}

// awaitDeath kills a holder's processes and runs any commands set with --fence-command. It retries
// until the processes are dead and every command has succeeded.
//
// It gives up only when a session TTL has passed and the lock may already have been granted to
// someone else (see holder.deadBy). It never gives up if the watchdog is about to reset the
// machine.
func (g *guard) awaitDeath(h *holder, attempts []*killAttempt) {
	began, commands := g.now(), h.Commands
	e := Termination{ID: h.ID, HasKilled: len(commands) > 0}
	for isOver := false; ; {
		survivors, hasKilled := g.awaitAttempts(h, attempts)
		e.HasKilled = e.HasKilled || hasKilled

		var failures []string
		// Run the commands only after the kills. Starting a command needs the disk, and a hung disk
		// may be the very reason that the holder must die.
		commands, failures = runCommands(h, commands)

		g.update(func() {
			slices.Sort(survivors)
			h.survivors = append(slices.Compact(survivors), failures...)
			now := g.now()
			if len(h.survivors) > 0 && now >= h.deadBy() && !e.HasSurvivors {
				e.HasSurvivors = true
				g.logSurvivors(h)
			}
			isDead := len(h.survivors) == 0 && !h.hasNewHeirs
			isOver = isDead || (now >= max(began+h.lease.TTL, h.deadBy()) && !g.resetsFor(h))
			if isOver {
				g.finish(h, e)
			}
		})
		if isOver {
			return
		}

		if len(survivors)+len(failures) > 0 { // otherwise only new heirs are left
			time.Sleep(retryPause)
		}
		g.update(func() { attempts = g.startKillAttempts(h) })
	}
}

// awaitAttempts waits until the given kill attempts have finished. If they leave no survivors, it
// also kills any heirs of the holder that were found in the meantime, and waits for those to die.
func (g *guard) awaitAttempts(h *holder, attempts []*killAttempt) (survivors []string, hasKilled bool) {
	for {
		for _, a := range attempts {
			<-a.done
			hasKilled = hasKilled || a.hasKilled
			for _, s := range a.survivors {
				survivors = append(survivors, "process "+s.String())
			}
		}
		g.awaitPass(h)
		attempts = nil
		g.update(func() {
			if h.hasNewHeirs && len(survivors) == 0 {
				attempts = g.startKillAttempts(h)
			}
		})
		if attempts == nil {
			return survivors, hasKilled
		}
	}
}

// resetsFor reports whether the watchdog will reset the machine if the guard fails to kill h.
func (g *guard) resetsFor(h *holder) bool { return h.Watchdog != nil && g.resetter.isRunning }

func (g *guard) logSurvivors(h *holder) {
	message := "the holder of a fenced lock is not dead, and another process may get the lock"
	if h.Watchdog != nil && !g.resetsFor(h) {
		message += "; the watchdog would have reset this machine"
	}
	g.log.Error(message, "path", h.Path, "pid", h.PID, "comm", h.Comm, "why", h.reason, "alive", strings.Join(h.survivors, ", "))
}

// finish removes a terminated holder, and notifies every process that is connected to the guard. If
// anything was killed, it also logs the kill and adds it to the history.
func (g *guard) finish(h *holder, e Termination) {
	g.remove(h)
	g.notifyPeers(e)
	if !e.HasKilled {
		return
	}

	reason := h.reason
	if len(h.survivors) == 0 {
		g.log.Warn("killed the holder of a fenced lock", "path", h.Path, "pid", h.PID, "comm", h.Comm, "why", reason)
	} else {
		reason += "; not dead: " + strings.Join(h.survivors, ", ")
	}
	line := formatKill(&h.HolderSpec, reason)
	g.disk.add(func() {
		if err := history.AppendToDir(g.dir.dataDir(), line); err != nil {
			g.log.Warn("cannot write a kill to the history", "err", err)
		}
	})
}

// formatKill formats a kill as a line of the history file.
func formatKill(h *HolderSpec, reason string) []byte {
	n := notice.Notice{
		Kind: notice.Killed, Mode: h.Mode, By: notice.ProcessIdentity{Host: h.Host, PID: h.PID, Comm: h.Comm}, Path: h.Path, Token: h.Token, Reason: reason,
	}
	line := n.Append(append(history.AppendTime(nil, time.Now()), ' '))
	if h.Parent > state.Root {
		line = history.AppendParent(line, h.Parent)
	}
	return append(line, '\n')
}

// runCommands runs a holder's fence commands concurrently. It returns the commands that failed, and
// a description of each failure.
func runCommands(h *holder, commands []string) (failed, failures []string) {
	results := make([]error, len(commands))
	var running sync.WaitGroup
	for i, command := range commands {
		running.Go(func() { results[i] = runCommand(h, command) })
	}
	running.Wait()
	for i, err := range results {
		if err != nil {
			failed, failures = append(failed, commands[i]), append(failures, fmt.Sprintf("the writers of %q (%v)", commands[i], err))
		}
	}
	return failed, failures
}

// runCommand runs one fence command, and kills its process group if it takes longer than the
// session TTL.
func runCommand(h *holder, command string) error {
	// With a pipe of its own making, package exec would wait for the command's background processes.
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer w.Close()
	go func() {
		defer r.Close()
		_, _ = io.Copy(stderr, r)
	}()

	ctx, cancel := context.WithTimeout(context.Background(), h.lease.TTL)
	defer cancel()
	c := exec.CommandContext(ctx, "/bin/sh", "-c", command)
	c.Dir = "/"
	c.Stdout = w
	c.Stderr = w
	c.Env = []string{"PATH=" + commandPath, "LOCKFS_PATH=" + h.Path, fmt.Sprint("LOCKFS_PID=", h.PID), fmt.Sprint("LOCKFS_TOKEN=", h.Token)}
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return unix.Kill(-c.Process.Pid, unix.SIGKILL) }
	return c.Run()
}
