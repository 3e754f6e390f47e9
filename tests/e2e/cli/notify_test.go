package cli

import (
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestNotify checks that the daemon notifies systemd when its mounts are ready, when a reload
// changes the main process, and when it shuts down.
func TestNotify(t *testing.T) {
	harness.NeedMounts(t)
	bin := publicBinary(t)
	socket := filepath.Join(bin, "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	t.Setenv("NOTIFY_SOCKET", socket)

	hears := func(want string) (message string) {
		t.Helper()
		if err := conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		buffer := make([]byte, 1024)
		n, err := conn.Read(buffer)
		if err != nil || !strings.Contains(string(buffer[:n]), want) {
			t.Fatalf("notification to systemd = %q (%v), want %s", buffer[:n], err, want)
		}
		return string(buffer[:n])
	}

	d := &daemon{dir: t.TempDir(), mounts: filepath.Join(bin, "mounts"), path: bin + ":" + os.Getenv("PATH")}
	t.Cleanup(d.kill)
	if err := d.start(nil); err != nil {
		t.Fatal(err)
	}
	hears("READY=1")

	d.shell(t, "lockfs reload --data-dir "+d.data())
	next, err := strconv.Atoi(strings.TrimPrefix(hears("MAINPID="), "MAINPID="))
	if err != nil || next == d.cmd.Process.Pid {
		t.Fatalf("MAINPID after the reload = %d (%v), want the PID of a new process", next, err)
	}
	hears("READY=1")
	if err := d.cmd.Wait(); err != nil {
		t.Errorf("the old daemon exited with %v after the reload, want success", err)
	}

	if err := syscall.Kill(next, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	hears("STOPPING=1")
	d.shell(t, "while grep -q '"+d.mounts+".* fuse' /proc/mounts; do sleep 0.05; done")
}
