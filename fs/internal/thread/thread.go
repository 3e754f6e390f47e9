// Package thread makes system calls on a thread that can exit when the daemon is killed, even if
// the call is waiting for a reply from the daemon itself. [New] starts a [Thread], and [Thread.Do]
// runs a function on it.
package thread

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Thread is an OS thread that can safely make system calls on its own process's FUSE mount. It has
// a private descriptor table, which contains only the standard descriptors, those of Go's poller,
// and those passed to New.
//
// An ordinary thread could hang forever if the process were killed during such a call. The kernel
// cannot kill a thread that is waiting, even indirectly, for a FUSE reply, and nobody is left to
// send that reply. The stuck thread would also keep the FUSE device open, so only an abort from
// another process could free it.
//
// With a private descriptor table, the device is closed when the other threads exit. That fails the
// pending requests, so the last thread can exit too.
type Thread struct {
	id     uint32
	jobs   chan func()
	done   chan struct{} // receives a value after each job
	exited chan struct{} // closed when the thread exits
}

// New starts a thread, which runs until Close. The thread has a private descriptor table, into
// which New copies the given descriptors under the same numbers.
func New(descriptors ...int) (*Thread, error) {
	// The thread also needs the descriptors of Go's poller, since any thread may have to wake it.
	// Starting a timer ensures that the poller exists.
	time.AfterFunc(time.Hour, func() {}).Stop()
	own, err := pollerDescriptors()
	if err != nil {
		return nil, err
	}
	for _, fd := range descriptors {
		own = append(own, uint(fd))
	}
	slices.Sort(own)

	t := &Thread{jobs: make(chan func()), done: make(chan struct{}), exited: make(chan struct{})}
	began := make(chan error, 1)
	go t.run(own, began)
	if err := <-began; err != nil {
		return nil, err
	}
	return t, nil
}

// ID returns the thread's ID, which appears in the FUSE requests caused by its system calls.
func (t *Thread) ID() uint32 { return t.id }

// Do runs f on the thread and waits for it to return. f may use only raw system calls from package
// unix, and only descriptors that were opened on the thread or passed to New. Do must not be called
// concurrently.
func (t *Thread) Do(f func()) {
	t.jobs <- f
	<-t.done
}

// Close tells the thread to exit once it is idle, and returns immediately. Do must not be called
// afterwards.
func (t *Thread) Close() { close(t.jobs) }

// Exited returns a channel that is closed when the thread exits after Close.
func (t *Thread) Exited() <-chan struct{} { return t.exited }

// run is the thread's goroutine. It stays locked to its OS thread, so that the thread exits when
// the goroutine does, and the Go runtime never clones new threads from it.
func (t *Thread) run(own []uint, began chan<- error) {
	runtime.LockOSThread()
	if unix.Gettid() == unix.Getpid() {
		// The main thread is unsuitable: it cannot exit, and /proc shows its descriptor table as
		// the process's. Keep it locked so that a new goroutine is forced onto another thread.
		inner := make(chan error, 1)
		go t.run(own, inner)
		began <- <-inner
		runtime.UnlockOSThread()
		return
	}

	defer close(t.exited)
	if err := unshareDescriptors(own); err != nil {
		began <- err
		return
	}
	t.id = uint32(unix.Gettid())
	began <- nil

	for f := range t.jobs {
		f()
		t.done <- struct{}{}
	}
}

// firstNonStandard is the first descriptor after the three standard ones.
const firstNonStandard = 3

// unshareDescriptors gives the calling thread a private descriptor table, containing only the
// standard descriptors and those in keep, which must be sorted.
func unshareDescriptors(keep []uint) error {
	first, flags := uint(firstNonStandard), uint(unix.CLOSE_RANGE_UNSHARE)
	for _, fd := range append(keep, ^uint(0)>>32) {
		if fd > first {
			if err := unix.CloseRange(first, fd-1, flags); err != nil {
				return fmt.Errorf("close_range: %w", err)
			}
			flags = 0
		}
		first = fd + 1
	}
	return nil
}

// pollerDescriptors returns the descriptors of Go's poller.
func pollerDescriptors() (list []uint, err error) {
	const dir = "/proc/self/fd"
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		fd, err := strconv.ParseUint(e.Name(), 10, 31)
		if err != nil || fd < firstNonStandard {
			continue
		}
		what, err := os.Readlink(dir + "/" + e.Name())
		if err == nil && (strings.HasSuffix(what, "[eventpoll]") || strings.HasSuffix(what, "[eventfd]")) {
			list = append(list, uint(fd))
		}
	}
	return list, nil
}
