package cli

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// A daemon is a `lockfs mount` process that mounts the lock, posix and dlmfs views.
type daemon struct {
	dir    string // contains its data directory and log
	mounts string // contains its mount points; accessible to other users
	path   string // a PATH in which "lockfs" is the binary under test
	cmd    *exec.Cmd
	log    *os.File
}

func (d *daemon) point(view string) string { return filepath.Join(d.mounts, view) }
func (d *daemon) data() string             { return filepath.Join(d.dir, "data") }

// control implements the script command `daemon start|stop|kill`. A start or stop fails if it takes
// more than a minute.
func (d *daemon) control(what string, args []string) error {
	switch what {
	case "start":
		return d.start(args)
	case "stop":
		return d.stop()
	case "kill":
		_ = d.cmd.Process.Kill()
		_ = d.cmd.Wait()
		return nil
	}
	return fmt.Errorf("daemon %s: want start, stop or kill", what)
}

// start starts the daemon with three mount points and the given flags, and waits until it is ready.
func (d *daemon) start(args []string) error {
	argv := append([]string{"mount", "--data-dir", d.data(), "--bind", "127.0.0.1:0", "--name", "host1"}, args...)
	argv = append(argv, d.point("lock"), "posix:"+d.point("posix"), "dlmfs:"+d.point("dlmfs"))
	for _, view := range []string{"lock", "posix", "dlmfs"} {
		// The mount point may be a dead mount, where stat fails.
		if err := os.MkdirAll(d.point(view), 0o755); err != nil && !errors.Is(err, syscall.ENOTCONN) && !errors.Is(err, os.ErrExist) {
			return err
		}
	}

	name := ""
	for dir := range strings.SplitSeq(d.path, ":") {
		if _, err := os.Stat(filepath.Join(dir, "lockfs")); err == nil {
			name = filepath.Join(dir, "lockfs")
			break
		}
	}

	var err error
	if d.log, err = os.Create(filepath.Join(d.dir, "daemon.log")); err != nil {
		return err
	}
	d.cmd = exec.Command(name, argv...)
	d.cmd.Env = append(os.Environ(), "PATH="+d.path)
	d.cmd.Stderr = d.log
	out, err := d.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := d.cmd.Start(); err != nil {
		return err
	}

	timer := time.AfterFunc(time.Minute, d.kill)
	defer timer.Stop()
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || line != "ready\n" {
		_ = d.cmd.Wait()
		return fmt.Errorf("the daemon says %q, %v\n%s", line, err, d.logText())
	}
	return nil
}

func (d *daemon) logText() string {
	text, _ := os.ReadFile(filepath.Join(d.dir, "daemon.log"))
	return string(text)
}

func (d *daemon) stop() error {
	if d.cmd == nil {
		return nil
	}
	cmd := d.cmd
	d.cmd = nil
	_ = cmd.Process.Signal(syscall.SIGTERM)
	timer := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
	defer timer.Stop()
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("the daemon ends: %w\n%s", err, d.logText())
	}
	return nil
}

// kill kills the daemon and unmounts everything that is still mounted.
func (d *daemon) kill() {
	if d.cmd != nil && d.cmd.Process != nil {
		_ = d.cmd.Process.Kill()
		_ = d.cmd.Wait()
	}
	// A script may have mounted a small file system on the data directory.
	_ = unix.Unmount(d.data(), unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	for _, view := range []string{"lock", "posix", "dlmfs"} {
		for unix.Unmount(d.point(view), unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) == nil {
		}
	}
}

// shell runs a script under set -e, and returns its output. The script must succeed. $M is the lock
// view's mount point.
func (d *daemon) shell(t *testing.T, script string) string {
	t.Helper()
	fixture.NeedProgramsOf(t, script)
	cmd := exec.Command("timeout", "-s", "KILL", "60", "bash", "-ec", script)
	cmd.Env = append(os.Environ(), "PATH="+d.path, "M="+d.point("lock"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// runHolder runs a script that takes locks, and returns once it holds them. The shell keeps the
// locks until release is called or the test ends.
func (d *daemon) runHolder(t *testing.T, script string) (release func()) {
	t.Helper()
	fixture.NeedProgramsOf(t, script)
	cmd := exec.Command("bash", "-ec", script+"; echo there; read -r")
	cmd.Env = append(os.Environ(), "PATH="+d.path, "M="+d.point("lock"))
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	release = func() {
		in.Close()
		_ = cmd.Wait()
	}
	t.Cleanup(release)
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "there\n" {
		t.Fatalf("holder script %s printed %q (%v), want it to report that it holds its locks", script, line, err)
	}
	return release
}
