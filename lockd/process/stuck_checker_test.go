package process

import (
	"testing"

	"golang.org/x/sys/unix"
)

// TestBusyShellWithAWaitingChildIsNotStuck checks that a busy shell is always considered able to
// release its lock. Between two commands, the shell's only child is one that is waiting for the
// daemon, so the shell could be mistaken for waiting too.
func TestBusyShellWithAWaitingChildIsNotStuck(t *testing.T) {
	path, file := newFile(t)
	c := start(t, "bash", `exec 9<>"$1"; sleep 1000 9>&- & echo $!; while :; do (:); done`, path)
	waiter := c.number()
	threads := knownThreads{waits: func(tid uint32) bool { return tid == waiter }}
	for i := range 10000 {
		if !canRelease([]Descriptor{{Opener: c.pid(), File: file}}, threads) {
			t.Fatalf("the shell counts as stuck in check %d", i)
		}
	}
}

// TestShellThatWakesDuringTheSearchIsNotStuck checks that a shell does not count as stuck if it
// wakes up after its children have been listed, starts another child, and then waits again.
func TestShellThatWakesDuringTheSearchIsNotStuck(t *testing.T) {
	c := start(t, "bash", `trap : USR1; for _ in 1 2; do sleep 1000 & echo $!; wait; done`)
	awaitChild := func() uint32 {
		child := c.number()
		waitUntil(t, "the shell waits", func() bool { return readWaitKind(c.pid()) == waitChild })
		return child
	}
	waiter, other := awaitChild(), uint32(0)
	threads := knownThreads{waits: func(tid uint32) bool {
		if tid == waiter && other == 0 {
			if err := unix.Kill(int(c.pid()), unix.SIGUSR1); err != nil {
				t.Fatal(err)
			}
			other = awaitChild()
		}
		return tid == waiter
	}}
	if isStuck, _ := new(StuckChecker).IsStuck(StuckQuery{Descriptors: []Descriptor{{Opener: c.pid()}}, Waits: threads, Rule: Likely}); isStuck || other == 0 {
		t.Errorf("the shell counts as stuck, or has no second child: %d", other)
	}
}

func TestUnreadProcessMayWriteToThePipe(t *testing.T) {
	c := start(t, "bash", `exec 8>&1; v=$(echo $BASHPID >&8; exec sleep 1000)`)
	waiter := c.number()
	waitUntil(t, "the shell reads", func() bool { return readWaitKind(c.pid()) == waitPipe })
	isStuck := func(rule StuckRule) bool {
		m := StuckChecker{scan: scanDescriptors()}
		m.scan.unread, m.scan.extraRead = []uint32{1}, maxReadOfScan+1
		threads := knownThreads{waits: func(tid uint32) bool { return tid == waiter }}
		is, _ := m.IsStuck(StuckQuery{Descriptors: []Descriptor{{Opener: c.pid()}}, Waits: threads, Rule: rule})
		return is
	}
	// Poll, because the child may still be starting, and a check fails if any thread runs during
	// it.
	waitUntil(t, "the shell is likely stuck", func() bool { return isStuck(Likely) })
	if isStuck(Certain) {
		t.Error("the shell counts as certainly stuck")
	}
}
