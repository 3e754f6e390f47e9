package main

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/tests/support/loopaddr"
	"golang.org/x/sys/unix"
)

// The two hosts of the benchmark. The leader is the only voter, so the cluster stays available when
// the worker is killed.
const (
	leader = iota
	worker
)

// gcSetting keeps the cost of garbage collection comparable between the small and the full-size run
// of a workload. By default, the daemon lets a small heap grow by a larger factor between
// collections than a large heap. Only the full-size run would then pay for garbage collection. With
// this setting, both runs use the factor for a large heap.
const gcSetting = "GOGC=50"

// phaseLimit is the timeout for each wait during a measured phase. Without it, a slow phase could
// take hours.
const phaseLimit = 30 * time.Minute

// cluster is a pair of daemons and the processes that hold locks on them. Errors are sticky: after
// the first one, the methods that set up or measure a workload do nothing.
type cluster struct {
	program   string
	crowd     int // number of holders or goroutines that share a load; the same at both sizes
	dir       string
	network   string
	daemons   [2]*exec.Cmd
	holders   []*exec.Cmd
	followers []*exec.Cmd
	phases    []phase
	ended     time.Duration // CPU time of the commands and daemons that have exited
	err       error
}

// try calls f and records its error. If an earlier step has failed, try does nothing.
func (c *cluster) try(f func() error) {
	if c.err == nil {
		c.err = f()
	}
}

func (c *cluster) start() {
	c.dir, c.err = os.MkdirTemp("", "lockfs-limits")
	c.network = loopaddr.ReserveNet()
	for host := range c.daemons {
		c.daemons[host] = c.startDaemon(host)
	}
}

// path returns the path that consists of the host's mount point followed by the given names.
func (c *cluster) path(host int, names ...string) string {
	return filepath.Join(c.dir, fmt.Sprint("mount", host), filepath.Join(names...))
}

// startDaemon starts the daemon of a host, and waits until it serves its mount.
func (c *cluster) startDaemon(host int) (cmd *exec.Cmd) {
	c.try(func() error {
		args := []string{
			"mount", "--mkdir", "--name", fmt.Sprint("host", host), "--voters", "1", "--data-dir", filepath.Join(c.dir, fmt.Sprint("data", host)),
			"--bind", fmt.Sprintf("%s.%d:%d", c.network, host+1, loopaddr.Port), "--log-level", "error",
		}
		if host != leader {
			args = append(args, "--join", c.network+".1")
		}
		cmd = exec.Command(c.program, append(args, c.path(host))...)
		cmd.Env = append(os.Environ(), gcSetting, "LOCKFS_PROTECT_MOUNT_POINT=false")
		return startUntilReady(cmd)
	})
	return cmd
}

// startUntilReady starts a process and waits for its first line of output.
func startUntilReady(cmd *exec.Cmd) error {
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		return fmt.Errorf("%s is not ready: %w", strings.Join(cmd.Args, " "), err)
	}
	return nil
}

func kill(cmd *exec.Cmd) {
	if cmd != nil && cmd.Process != nil {
		_ = cmd.Process.Kill() // it may have exited already
		_ = cmd.Wait()         // the error only reports the signal
	}
}

// killHolders kills all holder processes. It signals all of them before it waits for any.
func (c *cluster) killHolders() {
	for _, cmd := range c.holders {
		if cmd.Process != nil {
			_ = cmd.Process.Kill() // it may have exited already
		}
	}
	for _, cmd := range c.holders {
		kill(cmd)
	}
	c.holders = nil
}

// killHost kills a host's daemon and then all holder processes. The daemon is killed first so that
// the holders cannot release their locks as they exit.
func (c *cluster) killHost(host int) {
	if cmd := c.daemons[host]; cmd != nil && cmd.Process != nil {
		c.ended += cpuTime(cmd)
		kill(cmd)
	}
	c.daemons[host] = nil
	c.killHolders()
	_ = unix.Unmount(c.path(host), unix.MNT_DETACH) // the daemon may not have mounted it
}

// measureSessionEnd kills the worker host and measures the cost of releasing all locks of its
// expired session. Locks are released in inode order, so the measurement ends when the leader can
// lock the newest file. An idle log would not prove that the work is finished, because the locks
// are released in batches and a batch may be delayed.
func (c *cluster) measureSessionEnd() {
	c.try(func() error { return os.WriteFile(c.path(worker, "newest"), nil, 0o644) })
	c.hold(sameFile, c.path(worker, "newest"), "@pr", 1)
	c.measure("session end", func() {
		c.killHost(worker)
		c.run(0, "run", "-q", "-w", phaseLimit.String(), c.path(leader, "newest"), "true")
	})
}

func (c *cluster) awaitSessionEnd(host int) {
	c.await("the end of the session", func() (bool, error) {
		text, err := os.ReadFile(c.path(leader, ".lockfs/hosts", fmt.Sprint("host", host)))
		return cmp.Or(fieldOf(text, "session"), "0") == "0", err
	})
}

func (c *cluster) close() {
	c.killFollowers()
	c.killHost(worker)
	c.killHost(leader)
	if err := os.RemoveAll(c.dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}

// cpuTime returns the CPU time of a running process.
func cpuTime(cmd *exec.Cmd) time.Duration {
	const scheduledTime = 2 // the clock type, as encoded by clock_getcpuclockid(3)
	var t unix.Timespec
	if err := unix.ClockGettime(int32(^cmd.Process.Pid<<3|scheduledTime), &t); err != nil {
		return 0 // it has exited; the next request to its mount will report that
	}
	return time.Duration(t.Nano())
}

// totalCPU returns the CPU time of the daemons, the followers and all lockfs commands.
func (c *cluster) totalCPU() time.Duration {
	total := c.ended
	for _, cmd := range c.followers {
		total += cpuTime(cmd)
	}
	for _, cmd := range c.daemons {
		if cmd != nil {
			total += cpuTime(cmd)
		}
	}
	return total
}

// measure runs f as a named phase of the workload. It records the CPU time of the phase, including
// any background work that f triggers.
func (c *cluster) measure(name string, f func()) {
	if c.settle(); c.err != nil {
		return
	}

	before := c.totalCPU()
	f()
	if c.settle(); c.err != nil {
		c.err = fmt.Errorf("%s: %w", name, c.err)
		return
	}

	c.phases = append(c.phases, phase{name, c.totalCPU() - before})
	if *isVerbose {
		log.Printf("%s: %v", name, c.phases[len(c.phases)-1].cpu.Round(time.Millisecond))
	}
}

// settle waits until the cluster is idle. That means that the log grows by at most one entry (a
// renewal) in half a second, and that the nonvoting host ("worker") has no pending proposals.
// settle fails if a host has lost its session.
func (c *cluster) settle() {
	last := -2
	c.await("a quiet log", func() (bool, error) {
		for host, cmd := range c.daemons {
			if cmd != nil && c.status(host, "sessions-lost") > 0 {
				return false, errors.New("a host has lost its session")
			}
		}
		index := c.status(leader, "index")
		isQuiet := index <= last+1 && (c.daemons[worker] == nil || c.status(worker, "pending") == 0)
		last = index
		return isQuiet, nil
	})
}

// awaitStatus waits until a numeric field in the worker host's status file has the given value.
func (c *cluster) awaitStatus(key string, want int) {
	c.await(fmt.Sprint(key, "=", want), func() (bool, error) { return c.status(worker, key) == want, nil })
}

func (c *cluster) await(what string, isDone func() (bool, error)) {
	for began := time.Now(); c.err == nil; time.Sleep(500 * time.Millisecond) {
		done, err := isDone()
		if c.err = cmp.Or(c.err, err); done {
			return
		}
		if time.Since(began) > phaseLimit {
			c.err = fmt.Errorf("waited in vain for %s", what)
		}
	}
}

func (c *cluster) status(host int, key string) (n int) {
	c.try(func() error {
		text, err := os.ReadFile(c.path(host, ".lockfs/status"))
		if err == nil {
			n, err = strconv.Atoi(fieldOf(text, key))
		}
		return err
	})
	return n
}

// fieldOf returns VALUE from the line KEY=VALUE in text, or "" if there is no such line.
func fieldOf(text []byte, key string) string {
	_, rest, _ := strings.Cut("\n"+string(text), "\n"+key+"=")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

// run runs a lockfs command and adds its CPU time to the total. The command must print at least the
// given number of lines.
func (c *cluster) run(lines int, args ...string) {
	c.try(func() error {
		var count lineCounter
		cmd := exec.Command(c.program, args...)
		cmd.Stdout, cmd.Stderr = &count, os.Stderr
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("lockfs %s: %w", args[0], err)
		}
		c.ended += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		if int(count) < lines {
			return fmt.Errorf("lockfs %s prints %d lines, want %d", args[0], count, lines)
		}
		return nil
	})
}

type lineCounter int

func (n *lineCounter) Write(text []byte) (int, error) {
	*n += lineCounter(bytes.Count(text, []byte("\n")))
	return len(text), nil
}
