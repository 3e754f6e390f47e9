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
)

// listenAsManager sets NOTIFY_SOCKET. The function returns the next message that has a prefix.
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

// TestNextMainProcessIsNoChildOfTheDaemon checks what systemd needs to wait for the next daemon at
// a stop. The daemon after a reload also feeds the watchdog, and one that fails keeps its exit code.
func TestNextMainProcessIsNoChildOfTheDaemon(t *testing.T) {
	needFUSE(t)
	bin := publicBinary(t)
	await := listenAsManager(t, bin)
	t.Setenv("WATCHDOG_USEC", "3600000000")
	d := &daemon{dir: t.TempDir(), mounts: filepath.Join(bin, "mounts"), path: bin + ":" + os.Getenv("PATH")}
	t.Cleanup(d.kill)
	config := filepath.Join(d.dir, "lockfs.toml")
	d.shell(t, ": >"+config)
	if err := d.start([]string{"--config", config}); err != nil {
		t.Fatal(err)
	}
	await("WATCHDOG=1")
	reload := "lockfs reload --data-dir " + d.data()
	d.shell(t, fmt.Sprintf("echo 'typo = 1' >%s; %s; test $? = 64 && : >%[1]s", config, reload))

	// The next daemon takes over, but cannot open the log while this lock is held. So the daemon
	// before it, which answers the reload, is still there.
	lock := filepath.Join(d.data(), "lock")
	d.shell(t, fmt.Sprintf("rm %s && (umask 077; : >%[1]s)", lock))
	release := d.runHolder(t, "exec 9<"+lock+" && flock --shared 9")
	reloading := exec.Command("bash", "-c", reload)
	reloading.Env = append(os.Environ(), "PATH="+d.path)
	if err := reloading.Start(); err != nil {
		t.Fatal(err)
	}
	var next int
	if _, err := fmt.Sscanf(await("MAINPID="), "MAINPID=%d", &next); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Kill(next, syscall.SIGKILL) })
	ancestors := d.shell(t, fmt.Sprintf("p=%d; while p=$(ps -o ppid= -p $p) && [ $p != 0 ]; do echo \"<$((p))>\"; done", next))
	if strings.Contains(ancestors, fmt.Sprintf("<%d>", d.cmd.Process.Pid)) {
		t.Errorf("the next main process descends from the daemon %d:\n%s", d.cmd.Process.Pid, ancestors)
	}
	release()
	if err := reloading.Wait(); err != nil {
		t.Errorf("reload: %v\n%s", err, d.logText())
	}
	await("READY=1")
	await("WATCHDOG=1")
}

// TestServiceRefusesAMountThatNobodySees starts the daemon as systemd does with PrivateTmp.
func TestServiceRefusesAMountThatNobodySees(t *testing.T) {
	needFUSE(t)
	bin := publicBinary(t)
	listenAsManager(t, bin)
	d := &daemon{dir: t.TempDir(), mounts: bin, path: bin + ":" + os.Getenv("PATH")}
	out := d.shell(t, "unshare --mount --propagation slave lockfs mount --mkdir --bind 127.0.0.1:0 --data-dir "+d.data()+" $M; echo code $?")
	if !strings.Contains(out, "no other program would see the mount") || !strings.HasSuffix(out, "code 66\n") {
		t.Errorf("the daemon says:\n%s", out)
	}
}
