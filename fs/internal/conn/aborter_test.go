package conn

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// guardOf returns the PID of a server's aborter, once that process has started ignoring signals.
func guardOf(t *testing.T, server int) (pid int) {
	t.Helper()
	const signals = 1<<(unix.SIGHUP-1) | 1<<(unix.SIGINT-1) | 1<<(unix.SIGQUIT-1) | 1<<(unix.SIGTERM-1)
	until(t, "a guard that ignores signals", func() bool {
		var pids string
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", server))
		for _, children := range threads {
			b, _ := os.ReadFile(children)
			pids += string(b)
		}
		if n, err := fmt.Sscan(pids, &pid); n != 1 || err != nil {
			return false
		}
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		_, ignored, _ := strings.Cut(string(status), "SigIgn:\t")
		mask, _ := strconv.ParseUint(strings.SplitN(ignored, "\n", 2)[0], 16, 64)
		return mask&signals == signals
	})
	return pid
}

// isRunning reports whether a process exists and is not a zombie.
func isRunning(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	// An orphan may stay a zombie, because its new parent may never reap it.
	return err == nil && !strings.Contains(string(stat), ") Z ")
}

// until polls a condition until it holds, and fails the test if that takes more than a minute.
func until(t *testing.T, what string, is func() bool) {
	t.Helper()
	for end := time.Now().Add(limit); !is(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out after %v waiting until: %s", limit, what)
		}
	}
}

// TestAborterExitsWithDaemon checks which descriptors the aborter inherits, and that it exits with
// the daemon.
func TestAborterExitsWithDaemon(t *testing.T) {
	fixture.NeedFUSE(t)
	for _, end := range []string{"close", "unmount", "kill"} {
		t.Run(end, func(t *testing.T) {
			dir := t.TempDir()
			s := startServer(t, dir, 0)
			pid := guardOf(t, s.cmd.Process.Pid)
			has := func(name string) string {
				link, err := os.Readlink(fmt.Sprintf("/proc/%d/%s", pid, name))
				if err != nil {
					t.Error(err)
				}
				return link
			}

			log, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/2", s.cmd.Process.Pid))
			if err != nil {
				t.Fatal(err)
			}
			if !strings.HasPrefix(has("fd/0"), "pipe:") || !strings.HasSuffix(has("fd/1"), "/abort") || has("fd/2") != log || has("cwd") != "/" {
				t.Errorf("the aborter has stdin %s, stdout %s, stderr %s and cwd %s; want a pipe, the abort switch, the daemon's stderr and /", has("fd/0"), has("fd/1"), has("fd/2"), has("cwd"))
			}

			// Other descriptors may be inherited from the process that started the test.
			descriptors, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
			if err != nil {
				t.Fatal(err)
			}
			for _, fd := range descriptors {
				// The aborter briefly opens a file to set its name, so a descriptor can be gone.
				if link, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%s", pid, fd.Name())); link == "/dev/fuse" {
					t.Error("the aborter has /dev/fuse open")
				}
			}
			if session, err := unix.Getsid(pid); session != pid {
				t.Errorf("the aborter is in session %d (%v), want a session of its own", session, err)
			}

			switch end {
			case "close":
				s.stdin.Close()
			case "unmount":
				if err := unix.Unmount(dir, 0); err != nil {
					t.Error(err)
				}
			case "kill":
				_ = s.cmd.Process.Kill()
			}
			until(t, "the guard ends", func() bool { return !isRunning(pid) })
		})
	}
}
