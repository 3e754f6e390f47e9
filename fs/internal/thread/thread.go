// Package thread makes system calls on a thread that ends when the daemon is killed, even if the
// call waits for an answer of the daemon itself. [New] starts a [Thread], [Thread.Do] runs a
// function on it.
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

// Thread is a thread of this process with a table of descriptors of its own. The table has none of
// the process's descriptors, except those that were passed to New.
//
// A thread cannot be killed while it waits in the kernel for the answer to a FUSE request, or for a
// lock whose holder waits for such an answer. If its own process should give the answer and is
// killed, the answer never comes. A normal thread shares the process's descriptors, so it keeps the
// FUSE device open. Then the connection does not end, which would end the request, and only an
// abort by another process helps.
//
// A Thread does not have the device. It is closed when the other threads end, the unanswered
// requests fail, and the Thread ends too.
type Thread struct {
	id     uint32
	jobs   chan func()
	done   chan struct{} // receives a value after each job
	exited chan struct{} // closed when the thread ends
}

// New starts a thread, which Close ends. The thread gets copies of the given descriptors, with the
// same numbers.
func New(descriptors ...int) (*Thread, error) {
	// The thread also needs the descriptors of Go's poller, since any thread may have to wake it.
	// The first timer creates the poller.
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

// ID returns the ID of the thread. FUSE requests of its system calls carry it.
func (t *Thread) ID() uint32 { return t.id }

// Do runs a function on the thread and returns when it has returned. The function may only use raw
// calls of package unix, and descriptors that were opened on the thread or passed to New. Only one
// goroutine at a time may call Do.
func (t *Thread) Do(f func()) {
	t.jobs <- f
	<-t.done
}

// Close ends the thread after its current call. It does not wait. Do must not be called afterwards.
func (t *Thread) Close() { close(t.jobs) }

// Exited returns a channel that is closed when the thread has ended after Close.
func (t *Thread) Exited() <-chan struct{} { return t.exited }

// run is the goroutine of the thread. It stays locked to the thread, so the thread ends with it,
// and Go creates no other threads from this one.
func (t *Thread) run(own []uint, began chan<- error) {
	runtime.LockOSThread()
	if unix.Gettid() == unix.Getpid() {
		// This is the main thread of the process. It cannot end, and /proc shows its table of
		// descriptors as that of the process. While it is locked, the new goroutine gets another
		// thread.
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

// unshareDescriptors gives the calling thread a table of its own, with copies of the standard
// descriptors and of those in keep, which is sorted.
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
