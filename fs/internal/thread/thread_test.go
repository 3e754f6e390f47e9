package thread

import (
	"fmt"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestDescriptorsAreSeparate checks that the thread cannot use the process's descriptors, and vice
// versa.
func TestDescriptorsAreSeparate(t *testing.T) {
	file, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	thread, err := New()
	if err != nil {
		t.Fatal(err)
	}

	own := -1
	thread.Do(func() {
		var st unix.Stat_t
		if err := unix.Fstat(int(file.Fd()), &st); err != unix.EBADF {
			t.Errorf("the process's descriptor: %v, want EBADF", err)
		}
		if id := uint32(unix.Gettid()); id != thread.ID() || int(id) == unix.Getpid() {
			t.Errorf("thread %d of process %d, but ID returns %d", id, unix.Getpid(), thread.ID())
		}
		own, err = unix.Open("/proc", unix.O_PATH|unix.O_CLOEXEC, 0)
		fired := make(chan struct{})
		// Starting a timer makes the thread wake Go's poller.
		time.AfterFunc(time.Millisecond, func() { close(fired) })
		<-fired
	})
	if err != nil {
		t.Fatal(err)
	}

	var here, there unix.Stat_t
	thread.Do(func() { err = unix.Fstat(own, &there) })
	if (unix.Fstat(own, &here) == nil && here.Ino == there.Ino && here.Dev == there.Dev) || err != nil {
		t.Errorf("the thread's descriptor %d is shared with the process, or fstat failed: %v", own, err)
	}

	thread.Close()
	<-thread.Exited()
	for begin := time.Now(); ; time.Sleep(time.Millisecond) {
		if _, err := os.Stat(fmt.Sprintf("/proc/self/task/%d", thread.ID())); err != nil {
			break
		}
		if time.Since(begin) > 30*time.Second {
			t.Fatal("the thread did not exit")
		}
	}
}
