package recovery

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// mountSmallDisk mounts a small file system for a data directory, and returns its path.
func mountSmallDisk(t *testing.T, size string) string {
	t.Helper()
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NODEV|unix.MS_NOSUID, "size="+size); err != nil {
		t.Skipf("needs a tmpfs: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// fillDisk creates a file that fills the file system until only the given number of bytes are free.
// It returns the file's path.
func fillDisk(t *testing.T, dir, name string, leave int64) string {
	t.Helper()
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, name)
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if size := int64(st.Bfree)*st.Bsize - leave; size > 0 {
		if err := unix.Fallocate(int(f.Fd()), 0, 0, size); err != nil && !errors.Is(err, unix.ENOSPC) {
			t.Fatal(err)
		}
	}
	return path
}

// TestFullDisk fills the disk that holds the data directory. Operations that need more space fail
// with ENOSPC. Reads, locks, releases and removals keep working, even for longer than the session
// TTL. Everything works again once space is freed.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	dir := mountSmallDisk(t, "40m")
	d := harness.Prepare(t, harness.Options{
		Views: []string{"lock", "posix"}, Data: filepath.Join(dir, "data"), Args: []string{"--session-ttl", ttl.String()},
	})
	d.Start()
	holder, a, p := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount), actor.Start(t, d.PosixMount)
	a.MustReturn("ok", "open f rdwr,creat a", "write f one", "close f", "mknod gone")
	p.MustReturn("ok", "open f rdwr,creat p", "write f one")
	holder.MustReturn("ok", "open f rdwr a")

	first := fillDisk(t, dir, "ballast", 2<<20)
	waitForResult(t, p, "ENOSPC", "pwrite f 0 one") // the daemon checks free space periodically
	a.MustReturn("ENOSPC", "mknod new")
	a.MustReturn("ENOSPC", "mkdir new")
	a.MustReturn("ENOSPC", "open g rdwr,creat new")
	p.MustReturn("ENOSPC", "pwrite f 0 two")
	holder.MustReturn("ENOSPC", "pwrite f 0 two")
	holder.MustReturn("ENOSPC", "fsync f")

	second := fillDisk(t, dir, "more", 0)
	a.MustReturn(`"one"`, "open r rdonly a", "pread r 0 10")
	a.MustReturn("EAGAIN", "flock r ex,nb")
	holder.Call("close f") // reports the failed write, but releases the lock
	a.MustReturn("ok", "flock r ex,nb", "flock r un")
	a.MustReturn("ok", "unlink gone")
	for begin := time.Now(); time.Since(begin) < ttl*3/2; time.Sleep(100 * time.Millisecond) {
		a.MustReturn("ok", "open g rdwr a", "close g", "flock r sh", "flock r un")
	}
	a.MustReturn(`"one"`, "pread r 0 10")

	for _, path := range []string{first, second} {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
	waitForResult(t, a, "ok", "mknod new")
	a.MustReturn("ok", "open g rdwr a", "pwrite g 0 two", "close g")
	p.MustReturn("ok", "pwrite f 0 two")

	d.Kill()
	d.Start()
	if got := readValue(a, "a"); got != "two" {
		t.Errorf("the value is %s", got)
	}
	if got := readValue(p, "p"); got != "two" {
		t.Errorf("the value through the view posix is %s", got)
	}
}
