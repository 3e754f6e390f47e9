package conn

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// busyPoll reads the next request from the device. It may poll the device for a moment before it
// sleeps in read(2).
//
// A thread that takes and releases a lock, or reads a value, sends its next request some
// microseconds after the reply. Sleeping and being woken takes longer than that. So if one thread
// is the only client, the reader polls first.
//
// After a poll without result the next ones are skipped, twice as many each time, like the halt
// polling of KVM. So polling costs next to nothing if requests are rare, or if the client needs
// this very processor to make the next request.
//
// A busyPoll belongs to the reading role. The zero value is ready to use.
type busyPoll struct {
	isForbidden func() bool // see Options.SparesProcessor

	thread      uint32 // sender of the last request
	streak      int    // how many requests in a row it has sent
	nonBlocking bool   // mode of the device
	skip        int    // how many polls are still to be skipped
	penalty     int    // the value of skip after the last poll without result
}

const (
	// pollTime is how long a poll lasts. The client must be woken before it can send its next
	// request. In a virtual machine that takes 20 to 40 µs if its processor was idle.
	pollTime = 50 * time.Microsecond
	// maxPenalty is how many polls are skipped at most.
	maxPenalty = 63
	// soleClientStreak is how many requests in a row make a thread count as the only client. Two or
	// three in a row are common among many clients too.
	soleClientStreak = 16
)

// noteRequest records which thread has sent a request. The thread is 0 if the request names none,
// as a RELEASE does.
func (p *busyPoll) noteRequest(thread uint32) {
	switch thread {
	case 0:
	case p.thread:
		p.streak++
	default:
		p.thread, p.streak = thread, 1
	}
}

// notePark records that the last request has parked: its thread sends no other one before the
// reply.
func (p *busyPoll) notePark() { p.thread = 0 }

// read reads a request. It returns the results of read(2).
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

// isSoleClient reports whether a thread counts as the only client.
func (p *busyPoll) isSoleClient(thread uint32) bool {
	return thread != 0 && thread == p.thread && p.streak >= soleClientStreak
}

// shouldPoll decides whether to poll before the reader sleeps. It counts down the polls to be
// skipped.
func (p *busyPoll) shouldPoll() bool {
	if !p.isSoleClient(p.thread) || p.isForbidden != nil && p.isForbidden() {
		return false
	}
	if p.skip > 0 {
		p.skip--
		return false
	}
	return true
}

// notePollFailed records that no request came during a poll.
func (p *busyPoll) notePollFailed() {
	p.penalty = min(2*p.penalty+1, maxPenalty)
	p.skip = p.penalty
}

// poll reads a request if one arrives within the limit, and otherwise returns EAGAIN. Its system
// calls never sleep, so they need not tell Go's scheduler.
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

// reset forgets what is known of the clients and of the mode of the device. It is called when
// another process may have read from the device.
func (p *busyPoll) reset(fd int) {
	*p = busyPoll{isForbidden: p.isForbidden, nonBlocking: true}
	_ = p.setNonBlocking(fd, false) // after an error, read tries again and reports it
}

// setNonBlocking sets the mode of the device, if it is not set yet.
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
