package conn

import (
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

// TestPollsForASoleClient checks that the reader busy-polls only while a single thread is sending
// all requests, and that it backs off exponentially after unsuccessful polls.
func TestPollsForASoleClient(t *testing.T) {
	var p busyPoll
	for _, thread := range []uint32{7, 8, 7} {
		for range soleClientStreak - 1 {
			p.noteRequest(thread)
			p.noteRequest(0) // a RELEASE
		}
		if p.shouldPoll() {
			t.Errorf("shouldPoll = true, although thread %d is not the only client", thread)
		}
	}

	p.noteRequest(7)
	p.notePark()
	if p.shouldPoll() {
		t.Error("shouldPoll = true, although the only client is waiting for a reply")
	}

	for range soleClientStreak {
		p.noteRequest(7)
	}
	var skipped []int
	for range 8 {
		n := 0
		for ; !p.shouldPoll(); n++ {
		}
		skipped = append(skipped, n)
		p.notePollFailed()
	}
	if want := []int{0, 1, 3, 7, 15, 31, 63, 63}; !slices.Equal(skipped, want) {
		t.Errorf("skipped polls: %v, want %v", skipped, want)
	}
}

// TestNoBusyPollWhileCPUIsNeeded checks that the loop does not spin on the FUSE device while the
// isForbidden callback returns true. The callback must survive a reload, which the test simulates
// by calling busyPoll.reset.
func TestNoBusyPollWhileCPUIsNeeded(t *testing.T) {
	var isForbidden bool
	p := busyPoll{isForbidden: func() bool { return isForbidden }}
	p.reset(-1)
	for range soleClientStreak {
		p.noteRequest(7)
	}
	for _, isForbidden = range []bool{false, true, false} {
		if p.shouldPoll() == isForbidden {
			t.Errorf("isForbidden = %v and shouldPoll = %[1]v, want them to differ", isForbidden)
		}
	}
}

// TestBusyPollSetsTheMode checks that each read leaves the descriptor in the right mode, blocking
// or non-blocking. It reads from a pipe, both with and without data.
func TestBusyPollSetsTheMode(t *testing.T) {
	var pipe [2]int
	if err := unix.Pipe2(pipe[:], unix.O_CLOEXEC); err != nil {
		t.Fatal(err)
	}
	defer unix.Close(pipe[0])
	defer unix.Close(pipe[1])

	p := busyPoll{thread: 7, penalty: 5}
	buf := make([]byte, 8)
	if n, err := p.poll(pipe[0], buf, pollTime); err != unix.EAGAIN {
		t.Errorf("poll of an empty pipe = %d, %v, want EAGAIN", n, err)
	}
	for _, isSoleClient := range []bool{true, false, true} {
		p.streak = 0
		if isSoleClient {
			p.streak = soleClientStreak
		}
		_, _ = unix.Write(pipe[1], []byte("request"))
		if n, err := p.read(pipe[0], buf); n != 7 || err != nil {
			t.Errorf("read = %d, %v, want 7 bytes", n, err)
		}
		if flags, _ := unix.FcntlInt(uintptr(pipe[0]), unix.F_GETFL, 0); flags&unix.O_NONBLOCK != 0 != isSoleClient {
			t.Errorf("flags after the read = %#x with sole client %v, want O_NONBLOCK only for a sole client", flags, isSoleClient)
		}
	}
	if p.penalty != 0 {
		t.Errorf("penalty after a successful poll = %d, want 0", p.penalty)
	}
}
