package conn

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// TestInvalidationAfterUnmountIsNoError checks that no error is logged for invalidations that are
// written after the connection has ended, while its descriptor is still open.
func TestInvalidationAfterUnmountIsNoError(t *testing.T) {
	m := serveTest(t, nil)
	var log strings.Builder
	w := notificationWriter{device: m.loop.device, logger: slog.New(slog.NewTextHandler(&log, nil))}
	if !w.device.acquire() {
		t.Fatal("the device is closed")
	}
	defer w.device.release()

	invalidate := func(kind invalidation.Kind, name string) {
		var v invalidation.Invalidation
		v.Kind, v.Ino, v.Name = kind, fuse.FUSE_ROOT_ID, name
		w.invalidate(&v)
	}
	invalidate(invalidation.Entry, strings.Repeat("x", 5000))
	if !strings.Contains(log.String(), "file name too long") {
		t.Errorf("log after an invalid invalidation = %q, want ENAMETOOLONG", &log)
	}
	log.Reset()

	if err := m.loop.mount.Unmount(); err != nil {
		t.Fatal(err)
	}
	m.awaitEnd()
	for _, kind := range []invalidation.Kind{invalidation.Inode, invalidation.Value, invalidation.Entry} {
		invalidate(kind, "a")
	}
	if log.Len() != 0 {
		t.Errorf("invalidations after the unmount logged this, want nothing:\n%s", &log)
	}
}

// TestInvalidationDoesNotOvertakeTheReplyWithANewInode changes a file's attributes while the reply
// that introduces its inode to the kernel is still in flight. The invalidation must wait for that
// reply, or the kernel would cache the stale attributes.
func TestInvalidationDoesNotOvertakeTheReplyWithANewInode(t *testing.T) {
	fixture.NeedPrograms(t, "python3")
	gate := make(chan struct{})
	m := serveTest(t, func(fs *testFS, _ *Options) { fs.valid, fs.mknodGate = time.Hour, gate })
	maker := m.shell(`python3 -SIc 'import os; os.mknod("new")'`)
	m.await("mknod new")
	m.fs.mu.Lock()
	file := m.fs.file("new")
	m.fs.mu.Unlock()

	q := m.loop.Invalidations()
	q.InodeIn(1, fuse.FUSE_ROOT_ID, file.ino, -1, 0)
	if q.Wait(1, nil, 50*time.Millisecond) {
		t.Error("the invalidation was written before the kernel had the inode")
	}
	close(gate)
	maker.must()
	q.Wait(1, nil, limit)
	m.fs.mu.Lock()
	file.mtime = 2
	m.fs.mu.Unlock()
	if got := m.shell("stat -c %Y new").must(); got != "2\n" {
		t.Errorf("mtime after the invalidation = %q, want 2", got)
	}
}
