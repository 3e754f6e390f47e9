package conn

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/fs/mountinfo"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

func init() {
	// serve DIR mounts a testFS, prints whether other users may access it, and serves until it is
	// killed or its standard input is closed.
	children["serve"] = func(args []string) error {
		c, err := fusemount.New(fusemount.Options{MountPoint: args[0], AllowOther: true, FSName: hostileName})
		if err != nil {
			return err
		}
		fs := newTestFS()
		l := NewLoop(c, fs, fs, Options{})
		fs.loop = l
		served := make(chan error, 1)
		go func() { served <- l.Serve() }()
		<-l.Ready()
		fmt.Printf("ready allow_other=%v\n", c.AllowOther())
		go func() {
			_, _ = io.Copy(io.Discard, os.Stdin)
			if err := l.Close(); err != nil {
				fmt.Println("close:", err)
			}
		}()
		err = <-served
		fmt.Println("over", err)
		return nil
	}
}

// hostileName is a source name that would inject mount options if it were not escaped.
const hostileName = `a,suid,allow_other,fsname=b\,user_id=7 c`

// server is a process that serves a testFS.
type server struct {
	cmd   *exec.Cmd
	stdin io.WriteCloser
	lines *bufio.Scanner
}

// startServer starts a server as the given user and waits until it is ready.
func startServer(t *testing.T, dir string, uid uint32) *server {
	t.Helper()
	cmd := selfCommand("serve", dir)
	if uid != 0 {
		exe := filepath.Join(dir, "..", "server")
		if _, err := os.Stat(exe); err != nil { // do not overwrite it: the last server's aborter may be running it
			copyFile(t, "/proc/self/exe", exe)
		}
		cmd.Path = exe
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
		cmd.Dir = "/"
	}
	s := &server{cmd: cmd}
	s.stdin, _ = cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	s.lines = bufio.NewScanner(out)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait(); _ = unix.Unmount(dir, unix.MNT_DETACH) })
	if !s.lines.Scan() {
		_ = cmd.Wait()
		t.Fatalf("the server exited without output; stderr: %s", stderr.String())
	}
	return s
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	b, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(to, b, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// client runs a shell script in a directory, with a timeout in case the mount hangs.
func client(t *testing.T, dir, script string, uid uint32) (string, error) {
	t.Helper()
	cmd := exec.Command("/bin/sh", "-c", "cd "+dir+" && "+script)
	if uid != 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
	}
	kill := time.AfterFunc(limit, func() { _ = cmd.Process.Kill() })
	defer kill.Stop()
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// TestRemountAfterKill checks that a mount point can be mounted again after its server was killed
// in the middle of a request.
func TestRemountAfterKill(t *testing.T) {
	fixture.NeedFUSE(t)
	dir := t.TempDir()
	first := startServer(t, dir, 0)
	if out, err := client(t, dir, "cat file-a", 0); err != nil || out != testData {
		t.Fatalf("reading from the first server: error %v, output %q, want the test data", err, out)
	}

	if _, err := fusemount.New(fusemount.Options{MountPoint: dir}); !errors.Is(err, unix.EBUSY) || !strings.Contains(err.Error(), "a running") {
		t.Errorf("mounting over a live mount = %v, want EBUSY", err)
	}
	if _, err := fusemount.New(fusemount.Options{MountPoint: dir + "/dir"}); err == nil {
		t.Error("mounting inside a live mount succeeded")
	}

	blocked := exec.Command("/bin/sh", "-c", "exec 9>"+dir+"/gate-a")
	if err := blocked.Start(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(50 * time.Millisecond)
	_ = first.cmd.Process.Kill()
	_ = first.cmd.Wait()
	if err := blocked.Wait(); err == nil {
		t.Error("a blocked open succeeded although its daemon was killed")
	}
	if out, err := client(t, dir, "true", 0); err == nil {
		t.Errorf("the mount is not stale: %q", out)
	}

	startServer(t, dir, 0)
	if out, err := client(t, dir, "cat file-a", 0); err != nil || out != testData {
		t.Errorf("reading after the remount: error %v, output %q, want the test data", err, out)
	}
	if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Count(string(mounts), dir) != 1 {
		t.Errorf("reading mountinfo: error %v, %d mounts at the mount point, want 1", err, strings.Count(string(mounts), dir))
	}
}

// TestUnprivileged checks that an ordinary user can mount with fusermount3. It runs in its own
// mount namespace, in which /dev/fuse is accessible to all users, as udev normally configures it.
// Any leftover mounts disappear with the namespace.
func TestUnprivileged(t *testing.T) {
	const nobody = 65534
	fixture.NeedPrograms(t, "fusermount3")
	if !inNamespace(t) {
		return
	}
	openDevice(t)

	parent, err := os.MkdirTemp("", "conn")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(parent) })
	dir := filepath.Join(parent, "mount, point")
	for _, err := range []error{os.Chmod(parent, 0o755), os.Mkdir(dir, 0o755), os.Chown(dir, nobody, nobody)} {
		if err != nil {
			t.Fatal(err)
		}
	}

	for round, end := range []string{"kill", "close", "close"} {
		if round == 2 {
			permitOther(t)
		}
		s := startServer(t, dir, nobody)
		wantOther := permitsAllowOther(t)
		if got := s.lines.Text(); got != fmt.Sprintf("ready allow_other=%v", wantOther) {
			t.Errorf("the server printed %q, want allow_other=%v", got, wantOther)
		}
		if out, err := client(t, "'"+dir+"'", "cat file-a && flock -n file-a true && echo x | cat >file-b", nobody); err != nil || out != testData {
			t.Errorf("round %d: using the mount as its owner: error %v, output %q, want the test data", round, err, out)
		}
		if out, err := client(t, "'"+dir+"'", "cat file-a", 0); (err == nil) != wantOther {
			t.Errorf("allow_other=%v, but root gets %v %q", wantOther, err, out)
		}
		p, err := mountinfo.Find(dir)
		if err != nil || p.Mount.Type != "fuse.lockfs" || !p.IsMountPoint() {
			t.Errorf("mountinfo.Find = %+v, %v, want a fuse.lockfs mount point", p, err)
		}

		if end == "kill" {
			_ = s.cmd.Process.Kill()
		} else {
			s.stdin.Close()
			if s.lines.Scan(); s.lines.Text() != "over <nil>" {
				t.Errorf("the server's last line = %q, want a clean exit", s.lines.Text())
			}
		}
		_ = s.cmd.Wait()
	}
	if p, err := mountinfo.Find(dir); err != nil || p.IsMountPoint() {
		t.Errorf("still mounted: %+v %v", p, err)
	}
}

// inNamespace re-runs the test in a child process with its own mount namespace. It returns true in
// the child, and false in the parent once the child has finished.
func inNamespace(t *testing.T) bool {
	t.Helper()
	fixture.NeedFUSE(t)
	const inside = "LOCKFS_CONN_TEST_NAMESPACE"
	if os.Getenv(inside) != "" {
		if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
			t.Fatal(err)
		}
		return true
	}
	cmd := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = append(os.Environ(), inside+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("the test failed in its mount namespace: %v: %s", err, out)
	}
	t.Logf("in a namespace: %s", out)
	return false
}

// openDevice replaces the namespace's /dev/fuse with one that all users may open.
func openDevice(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	node := dir + "/fuse"
	for _, err := range []error{
		unix.Mount("tmpfs", dir, "tmpfs", 0, ""),
		unix.Mknod(node, unix.S_IFCHR, int(unix.Mkdev(10, 229))),
		os.Chmod(node, 0o666),
		unix.Mount(node, "/dev/fuse", "", unix.MS_BIND, ""),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() { _ = unix.Unmount("/dev/fuse", unix.MNT_DETACH); _ = unix.Unmount(dir, unix.MNT_DETACH) })
}

// permitsAllowOther reports whether /etc/fuse.conf lets ordinary users mount with allow_other.
func permitsAllowOther(t *testing.T) bool {
	t.Helper()
	conf, err := os.ReadFile("/etc/fuse.conf")
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return regexp.MustCompile(`(?m)^\s*user_allow_other\s*$`).Match(conf)
}

// permitOther replaces the namespace's fuse.conf with one that contains user_allow_other.
func permitOther(t *testing.T) {
	t.Helper()
	conf := filepath.Join(t.TempDir(), "fuse.conf")
	if err := os.WriteFile(conf, []byte("user_allow_other\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount(conf, "/etc/fuse.conf", "", unix.MS_BIND, ""); err != nil {
		t.Skip("allow_other of ordinary users:", err)
	}
	t.Cleanup(func() { _ = unix.Unmount("/etc/fuse.conf", unix.MNT_DETACH) })
}
