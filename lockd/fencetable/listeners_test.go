package fencetable

import (
	"testing"
	"time"
)

func TestLaterListenerDoesNotVouchForAReusedPID(t *testing.T) {
	var l Listeners
	isRunning := func(uint32) bool { return true }
	l.Add(10, time.Second, isRunning)
	l.Add(20, time.Minute, isRunning)
	if l.Any(func(p Listener) bool { return p.PID == 10 && p.SeenAt > time.Second }) {
		t.Errorf("listeners = %v, want the first with its own time", l)
	}
}

func TestListenersThatHaveExitedMakeRoom(t *testing.T) {
	var l Listeners
	isRunning := func(pid uint32) bool { return pid%100 == 0 }
	for pid := uint32(1); pid <= 350; pid++ {
		l.Add(pid, time.Second, isRunning)
	}
	for _, pid := range []uint32{100, 200, 300, 350} {
		if !l.Any(func(p Listener) bool { return p.PID == pid }) {
			t.Errorf("listeners = %v, want %d among them", l, pid)
		}
	}
}
