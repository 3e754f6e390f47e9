package conn

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// busyPoll reads the next request from the device. It may poll the device for a moment before it
// sleeps in read(2).
//
// A thread that takes and releases locks, or reads a value, sends its next request a few
// microseconds after each reply. Sleeping and waking up takes longer than that, so the reader polls
// first whenever a single thread is the only client. Without that, one client's cached locks (W1)
// lose 22% of their throughput on two cores.
//
// Unsuccessful polls cause exponential backoff, as in KVM's halt polling. Polling therefore costs
// almost nothing when requests are rare, or when the client needs this CPU to send its next
// request.
//
// Only the goroutine that is reading requests may use a busyPoll. The zero value is ready to use.
type busyPoll struct {
	isForbidden func() bool // see Options.IsCPUNeeded

	thread      uint32 // sender of the last request
	streak      int    // how many requests in a row it has sent
	nonBlocking bool   // whether O_NONBLOCK is set on the device
	skip        int    // how many polls are still to be skipped
	penalty     int    // what skip was set to after the last unsuccessful poll
}

const (
	// pollTime is how long the reader spins before it sleeps. It must cover the time for the client
	// to wake up and send its next request, which is 20 to 40 µs on an idle CPU in a virtual
	// machine.
	pollTime = 50 * time.Microsecond
	// maxPenalty caps the backoff of busy-polling. After the loop has spun on the FUSE device and
	// no request has arrived, it skips the spinning for at most this many reads.
	maxPenalty = 63
	// soleClientStreak is how many consecutive requests a thread must send to be treated as the
	// only client. Streaks of two or three are common even with many clients.
	soleClientStreak = 16
)

// noteRequest records which thread sent a request. thread is 0 for requests that have no sender,
// such as RELEASE.
func (p *busyPoll) noteRequest(thread uint32) {
	switch thread {
	case 0:
	case p.thread:
		p.streak++
	default:
		p.thread, p.streak = thread, 1
	}
}

// notePark turns off busy-polling for the next request, because the current one is going to block
// (see Loop.Park). Busy-polling pays off only if the same thread sends another request soon, which
// a blocked thread cannot do.
func (p *busyPoll) notePark() { p.thread = 0 }

// read reads the next request, polling first if that is likely to pay off. It returns the results
// of read(2).
func (p *busyPoll) read(fd int, buf []byte) (int, error) {
	if p.shouldPoll() {
		n, err := p.poll(fd, buf, pollTime)
		if err != unix.EAGAIN {
			p.penalty = 0
			return n, err
		}
		p.notePollFailed()
	}
	if err := p.setNonBlocking(fd, false); err != nil {
		return 0, err
	}
	return unix.Read(fd, buf)
}

// isSoleClient reports whether a thread appears to be the mount's only client, because it sent all
// of the last soleClientStreak requests.
func (p *busyPoll) isSoleClient(thread uint32) bool {
	return thread != 0 && thread == p.thread && p.streak >= soleClientStreak
}

// shouldPoll reports whether to poll before sleeping. Each call during a backoff counts as one
// skipped poll.
func (p *busyPoll) shouldPoll() bool {
	if !p.isSoleClient(p.thread) || (p.isForbidden != nil && p.isForbidden()) {
		return false
	}
	if p.skip > 0 {
		p.skip--
		return false
	}
	return true
}

// notePollFailed increases the backoff after a poll during which no request arrived.
func (p *busyPoll) notePollFailed() {
	p.penalty = min(2*p.penalty+1, maxPenalty)
	p.skip = p.penalty
}

// poll spins until a request arrives, or returns EAGAIN once the time limit has elapsed. Its reads
// never block, so it uses raw system calls, which bypass Go's scheduler.
func (p *busyPoll) poll(fd int, buf []byte, limit time.Duration) (int, error) {
	if err := p.setNonBlocking(fd, true); err != nil {
		return 0, err
	}
	for begin := time.Now(); ; {
		n, _, errno := unix.RawSyscall(unix.SYS_READ, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(buf))), uintptr(len(buf)))
		if errno == 0 {
			return int(n), nil
		}
		if errno != unix.EAGAIN || time.Since(begin) >= limit {
			return 0, errno
		}
	}
}

// reset clears the request history and backoff that decide when to busy-poll, and puts the device
// in blocking mode. It is called when another daemon process may have used the device and changed
// its mode.
func (p *busyPoll) reset(fd int) {
	*p = busyPoll{isForbidden: p.isForbidden, nonBlocking: true}
	_ = p.setNonBlocking(fd, false) // after an error, read tries again and reports it
}

// setNonBlocking sets or clears O_NONBLOCK on the device, skipping the system call if possible.
func (p *busyPoll) setNonBlocking(fd int, nonBlocking bool) error {
	if p.nonBlocking == nonBlocking {
		return nil
	}
	flags := 0
	if nonBlocking {
		flags = unix.O_NONBLOCK
	}
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags); err != nil {
		return err
	}
	p.nonBlocking = nonBlocking
	return nil
}
