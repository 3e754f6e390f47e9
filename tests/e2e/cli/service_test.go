package cli

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// listenAsManager stands in for systemd by listening on NOTIFY_SOCKET. The returned function waits
// for the next message with the given prefix.
func listenAsManager(t *testing.T, dir string) (await func(prefix string) string) {
	t.Helper()
	socket := filepath.Join(dir, "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	t.Setenv("NOTIFY_SOCKET", socket)
	return func(prefix string) string {
		t.Helper()
		_ = conn.SetReadDeadline(time.Now().Add(time.Minute)) // Read reports a closed socket
		for buffer := make([]byte, 1024); ; {
			n, err := conn.Read(buffer)
			if err != nil {
				t.Fatalf("no message %s: %v", prefix, err)
			}
			if message := string(buffer[:n]); strings.HasPrefix(message, prefix) {
				return message
			}
		}
	}
}

// startService starts a daemon as systemd would, with the service watchdog enabled. config is the
// path of its configuration file.
func startService(t *testing.T) (d *daemon, config string, await func(prefix string) string) {
	t.Helper()
	harness.NeedMounts(t)
	bin := publicBinary(t)
	await = listenAsManager(t, bin)
	t.Setenv("WATCHDOG_USEC", "3600000000")
	d = &daemon{dir: t.TempDir(), mounts: filepath.Join(bin, "mounts"), path: bin + ":" + os.Getenv("PATH")}
	t.Cleanup(d.kill)
	config = filepath.Join(d.dir, "lockfs.toml")
	d.shell(t, ": >"+config)
	if err := d.start([]string{"--config", config}); err != nil {
		t.Fatal(err)
	}
	await("WATCHDOG=1")
	return d, config, await
}

// beginReload starts a reload and returns the PID of the new daemon. The reload stalls until the
// returned function is called. To stall it, beginReload replaces the data directory's lock file and
// locks the replacement. The new daemon then waits for that lock, and the old daemon waits for the
// new daemon.
func beginReload(t *testing.T, d *daemon, await func(string) string) (next int, finish func()) {
	t.Helper()
	lock := filepath.Join(d.data(), "lock")
	release := d.runHolder(t, fmt.Sprintf("rm %s; umask 077; exec 9>%[1]s; flock 9", lock))
	reloading := exec.Command("bash", "-c", "lockfs reload --data-dir "+d.data())
	reloading.Env = append(os.Environ(), "PATH="+d.path)
	if err := reloading.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := fmt.Sscanf(await("MAINPID="), "MAINPID=%d", &next); err != nil {
		t.Fatal(err)
	}

	// The handle keeps referring to this process even if its PID is reused.
	process, err := os.FindProcess(next)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = process.Kill() })
	return next, func() {
		t.Helper()
		release()
		if err := reloading.Wait(); err != nil {
			t.Errorf("reload: %v\n%s", err, d.logText())
		}
	}
}

// TestNewDaemonIsNotAChildOfTheOldOne checks that the daemon started by a reload is not a
// descendant of the old daemon. When a service stops, systemd waits for the main process only if
// that process is systemd's own child. The test also checks that the new daemon feeds the watchdog,
// and that `lockfs reload` exits with the right code when a reload fails.
func TestNewDaemonIsNotAChildOfTheOldOne(t *testing.T) {
	d, config, await := startService(t)
	d.shell(t, fmt.Sprintf("echo 'typo = 1' >%s; code=0; lockfs reload --data-dir %s || code=$?; test $code = 64; : >%[1]s", config, d.data()))
	next, finish := beginReload(t, d, await)
	ancestors := d.shell(t, fmt.Sprintf(`p=%d; while p=$(ps -o ppid= -p $p) && [ $p != 0 ]; do echo "<$((p))>"; done`, next))
	if strings.Contains(ancestors, fmt.Sprintf("<%d>", d.cmd.Process.Pid)) {
		t.Errorf("the next main process descends from the daemon %d:\n%s", d.cmd.Process.Pid, ancestors)
	}
	finish()
	await("READY=1")
	await("WATCHDOG=1")
}

// TestOldDaemonFailsIfNewDaemonDies kills the new daemon while the old one is waiting for it to
// finish a reload. The old daemon must exit with an error. systemd may still regard it as the main
// process, and the error makes systemd restart the service.
func TestOldDaemonFailsIfNewDaemonDies(t *testing.T) {
	d, _, await := startService(t)
	next, _ := beginReload(t, d, await)
	if err := syscall.Kill(next, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := d.cmd.Wait(); d.cmd.ProcessState.ExitCode() != 71 {
		t.Errorf("the old daemon exited with %v, want exit code 71", err)
	}
}

// TestStopDuringReloadDrains sends SIGTERM to the old or the new daemon in the middle of a reload.
// The service must stop, but only after a holder has released its lock.
func TestStopDuringReloadDrains(t *testing.T) {
	for _, target := range []string{"before", "next"} {
		t.Run(target, func(t *testing.T) {
			d, config, await := startService(t)
			d.shell(t, `echo 'drain = "1h"' >`+config)
			release := d.runHolder(t, "exec 9<>$M/held")
			pid, finish := beginReload(t, d, await)
			if target == "before" {
				pid = d.cmd.Process.Pid
			}
			if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
			finish()
			await("STOPPING=1")
			d.shell(t, "until grep -q draining $M/.lockfs/status; do sleep 0.02; done")
			release()
			d.shell(t, "while grep -q '"+d.mounts+".* fuse' /proc/mounts; do sleep 0.02; done")
			if err := d.cmd.Wait(); err != nil {
				t.Errorf("the old daemon exited with %v after the reload, want success", err)
			}
		})
	}
}

// TestServiceRefusesPrivateMountNamespace starts the daemon in a private mount namespace, as
// systemd does with PrivateTmp. The daemon must refuse, because no other program would see its
// mount.
func TestServiceRefusesPrivateMountNamespace(t *testing.T) {
	harness.NeedMounts(t)
	bin := publicBinary(t)
	listenAsManager(t, bin)
	d := &daemon{dir: t.TempDir(), mounts: bin, path: bin + ":" + os.Getenv("PATH")}
	out := d.shell(t, "unshare --mount --propagation slave lockfs mount --mkdir --bind 127.0.0.1:0 --data-dir "+d.data()+" $M || echo code $?")
	if !strings.Contains(out, "no other program would see the mount") || !strings.HasSuffix(out, "code 66\n") {
		t.Errorf("want exit code 66 and an error that no other program would see the mount, got:\n%s", out)
	}
}
