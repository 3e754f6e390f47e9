package conn

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// parkOpens starts n opens that block on the file gate-a, and waits until they have parked.
func (m *mounted) parkOpens(n int) []*child {
	m.Helper()
	var parked []*child
	for range n {
		parked = append(parked, m.shell("exec 9>gate-a; echo opened"))
	}
	m.awaitParked(n)
	return parked
}

func (m *mounted) awaitParked(n int) {
	m.Helper()
	for deadline := time.Now().Add(limit); m.loop.ParkedCount() != n; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			m.Fatalf("%d handlers parked, not %d", m.loop.ParkedCount(), n)
		}
	}
}

func (m *mounted) awaitEnd() {
	m.Helper()
	select {
	case <-m.loop.done:
	case <-time.After(limit):
		_ = m.loop.mount.Abort()
		m.Fatal("Serve did not return")
	}
}

// TestCloseWhileParked calls Close while several opens are blocked in their handlers. Close must
// return, and the opens must fail.
func TestCloseWhileParked(t *testing.T) {
	m := serveTest(t, nil)
	holder := m.shell("exec 8<file-a; echo open; read x; cat <&8")
	holder.says("open")
	parked := m.parkOpens(8)

	within(t, "Close", func() {
		if err := m.loop.Close(); err != nil {
			t.Error(err)
		}
	}, func() { _ = m.loop.mount.Abort() })
	m.awaitEnd()

	for _, c := range parked {
		if out, err := c.wait(); err == nil || strings.Contains(out, "opened") {
			t.Errorf("a parked open ended with error %v and output %q, want it to fail", err, out)
		}
	}
	_, _ = holder.stdin.Write([]byte("\n"))
	if out, err := holder.wait(); err == nil || !strings.Contains(holder.stderr.String(), "not connected") {
		t.Errorf("reading a descriptor after Close: error %v, stdout %q, stderr %q, want ENOTCONN", err, out, holder.stderr.String())
	}
	// IsAlive compares with the previous call, so it takes two calls to detect a stall.
	if first, second := m.loop.IsAlive(), m.loop.IsAlive(); !first || !second {
		t.Error("IsAlive = false for a loop that has ended, want true")
	}
}

// TestUnmountWhileParked checks that opens that are waiting during an unmount still succeed,
// because the unmount is lazy.
func TestUnmountWhileParked(t *testing.T) {
	m := serveTest(t, nil)
	parked := m.parkOpens(2)
	if err := m.loop.mount.Unmount(); err != nil {
		t.Fatal(err)
	}
	if err := m.loop.mount.Unmount(); err != nil {
		t.Error("a second time:", err)
	}
	if m.loop.ParkedCount() != 2 {
		t.Errorf("%d requests are parked after the unmount, want 2", m.loop.ParkedCount())
	}
	m.fs.open("gate-a")
	for _, c := range parked {
		if got := c.must(); got != "opened\n" {
			t.Errorf("output of a parked open = %q, want it to succeed", got)
		}
	}
	m.awaitEnd() // the connection ends without Close, because no files are open
}

// TestAbort checks that aborting the connection makes the waiting opens fail and Serve return.
func TestAbort(t *testing.T) { abort(t) }

// unmountFusectl unmounts fusectl. The test must be running in its own mount namespace.
func unmountFusectl(t *testing.T) {
	t.Helper()
	if err := unix.Unmount("/sys/fs/fuse/connections", unix.MNT_DETACH); err != nil && err != unix.EINVAL {
		t.Fatal(err)
	}
}

// TestAbortWithoutFusectl checks that root can abort a connection even if fusectl is not mounted.
func TestAbortWithoutFusectl(t *testing.T) {
	if inNamespace(t) {
		unmountFusectl(t)
		abort(t)
	}
}

// TestCloseAfterExternalUnmount checks that Close succeeds after another process has unmounted the
// file system, even though a program still has a file open.
func TestCloseAfterExternalUnmount(t *testing.T) {
	m := serveTest(t, nil)
	holder := m.shell("exec 8<file-a; echo open; read x; cat <&8")
	holder.says("open")
	if err := unix.Unmount(m.dir, unix.MNT_DETACH); err != nil {
		t.Fatal(err)
	}
	within(t, "Close", func() {
		if err := m.loop.Close(); err != nil {
			t.Error(err)
		}
	}, func() { _ = m.loop.mount.Abort() })
}

func abort(t *testing.T) {
	m := serveTest(t, nil)
	m.end = ErrAborted
	parked := m.parkOpens(4)
	if err := m.loop.mount.Abort(); err != nil {
		t.Fatal(err)
	}
	m.awaitEnd()
	for _, c := range parked {
		if _, err := c.wait(); err == nil {
			t.Error("opened although the connection was aborted")
		}
	}
}

// TestForcedUnmount checks that Serve treats umount -f as a normal unmount, although the -f flag
// makes the kernel abort the connection first.
func TestForcedUnmount(t *testing.T) {
	m := serveTest(t, nil)
	if err := unix.Unmount(m.dir, unix.MNT_FORCE); err != nil {
		t.Fatal(err)
	}
	m.awaitEnd()
}

// TestOpenFailed aborts the connection while an OPEN is blocked, and then lets the handler succeed.
// The reply cannot be delivered, so the loop must call OpenFailed to let the file system free the
// handle.
func TestOpenFailed(t *testing.T) {
	m := serveTest(t, nil)
	m.end = ErrAborted
	m.fs.mu.Lock()
	m.fs.late = true
	m.fs.mu.Unlock()
	m.parkOpens(1)
	if err := m.loop.mount.Abort(); err != nil {
		t.Fatal(err)
	}
	m.fs.open("gate-a")
	m.awaitEnd()
	if len(m.fs.failed) != 1 || len(m.fs.handles) != 0 {
		t.Errorf("OpenFailed was called for %v, and handles %v remain; want one call and no handles", m.fs.failed, m.fs.handles)
	}
}

// TestCloseDuringInvalidation checks that Close does not hang while an invalidation is blocked on a
// directory that the kernel has locked for a parked MKNOD.
func TestCloseDuringInvalidation(t *testing.T) {
	m := serveTest(t, nil)
	c := m.start("poll", "poll", m.dir+"/poll-a", "1")
	m.await("poll poll-a flags=1")
	gate := make(chan struct{})
	m.fs.mu.Lock()
	m.fs.mknodGate = gate
	m.fs.mu.Unlock()
	maker := m.shell("echo x > new")
	m.await("mknod new")
	m.awaitParked(1)

	n := m.loop.Invalidations()
	n.Entry(7, 1, "file-a", 0)
	if n.IsWritten(7) {
		t.Error("IsWritten is true for an invalidation that waits")
	}
	if !n.IsWritten(6) {
		t.Error("IsWritten is false for the index before")
	}
	if n.Wait(7, nil, 50*time.Millisecond) {
		t.Error("Wait returned true, but the directory is locked")
	}

	// Poll notifications must not be stuck behind the blocked invalidation.
	m.fs.arm("poll-a", true)
	c.must()

	waited := make(chan bool)
	go func() { waited <- n.Wait(7, nil, limit) }()
	within(t, "Close", func() { m.loop.Close() }, func() { _ = m.loop.mount.Abort() })
	if !<-waited {
		t.Error("Close did not end the wait")
	}
	_, _ = maker.wait()
}

// TestInvalidations checks that the kernel serves data and names from its cache until the daemon
// invalidates them. Once the invalidation queue's Wait method has returned, the kernel must ask the
// file system again.
func TestInvalidations(t *testing.T) {
	m := serveTest(t, func(fs *testFS, _ *Options) { fs.valid = time.Hour })
	n := m.loop.Invalidations()
	stat := func() string { t.Helper(); return m.shell("stat -c %s file-cached && cat file-cached").must() }
	set := func(data string) uint64 {
		m.fs.mu.Lock()
		defer m.fs.mu.Unlock()
		f := m.fs.file("file-cached")
		f.data, f.mtime = []byte(data), f.mtime+1
		return f.ino
	}

	ino := set("one\n")
	for range 3 {
		if got := stat(); got != "4\none\n" {
			t.Fatalf("size and contents = %q, want those of the first value", got)
		}
	}
	if n := m.fs.count("read"); n != 1 {
		t.Errorf("the file system got %d reads of a cached file, want 1", n)
	}

	set("three\n")
	if got := stat(); got != "4\none\n" {
		t.Errorf("size and contents before the invalidation = %q, want the cached ones", got)
	}
	n.Inode(3, ino, 0, 0)
	if !n.Wait(3, nil, limit) {
		t.Fatal("timed out waiting for the inode invalidation")
	}
	if got := stat(); got != "6\nthree\n" {
		t.Errorf("size and contents after the invalidation = %q, want the new ones", got)
	}

	lookups := m.fs.count("lookup")
	stat()
	if m.fs.count("lookup") != lookups {
		t.Error("the name is not cached")
	}
	for i, drop := range []func(uint64){
		func(at uint64) { n.Entry(at, 1, "file-cached", 0) },
		func(at uint64) { n.Entry(at, 1, "file-cached", ExpireOnly) },
		func(at uint64) { n.Entry(at, 1, "never heard of", 0) },
	} {
		at := uint64(10 + i)
		drop(at)
		if !n.Wait(at, nil, limit) {
			t.Fatal("timed out waiting for the entry invalidation")
		}
		before := m.fs.count("lookup")
		stat()
		if asked := m.fs.count("lookup") > before; asked != (i < 2) {
			t.Errorf("invalidation %d: looked up again = %v, want %v", i, asked, i < 2)
		}
	}
}

// TestCachedPagesExpireWithAttributes checks that cached pages expire with the file's attributes,
// even without an invalidation, unless ExplicitDataCache is set.
func TestCachedPagesExpireWithAttributes(t *testing.T) {
	for _, explicit := range []bool{false, true} {
		m := serveTest(t, func(fs *testFS, o *Options) {
			fs.valid = 100 * time.Millisecond
			o.ExplicitDataCache = explicit
		})
		c := m.start("reread", m.dir+"/file-cached")
		c.says("0123\n")
		m.fs.mu.Lock()
		f := m.fs.file("file-cached")
		f.data, f.mtime = []byte(strings.ToUpper(strings.Repeat("x", len(testData)))), 2
		m.fs.mu.Unlock()
		time.Sleep(300 * time.Millisecond) // let the attributes expire
		_, _ = c.stdin.Write([]byte("\n\n"))
		want := "XXXX"
		if explicit {
			want = "0123"
		}
		if got := c.must(); got != "0123\n"+want+"\n" {
			t.Errorf("ExplicitDataCache %v: the two reads returned %q, want 0123 and then %s", explicit, got, want)
		}
	}
}

func init() {
	// reread PATH prints a file's first 4 bytes, waits for input, and prints them again through the
	// same descriptor.
	children["reread"] = func(args []string) error {
		fd, err := unix.Open(args[0], unix.O_RDONLY, 0)
		if err != nil {
			return err
		}
		b := make([]byte, 4)
		for range 2 {
			if _, err := unix.Pread(fd, b, 0); err != nil {
				return err
			}
			fmt.Println(string(b))
			_, _ = unix.Read(0, make([]byte, 1))
		}
		return nil
	}
}
