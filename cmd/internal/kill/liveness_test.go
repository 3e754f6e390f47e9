package kill

import "testing"

func TestClassifyThreadLiveness(t *testing.T) {
	for _, c := range []struct {
		name                                          string
		state                                         byte
		hasMemory, isKilled, isFrozen, mayAwaitOthers bool
		place                                         string
		want                                          liveness
	}{
		{name: "zombie", state: 'Z', want: dead},
		{name: "hidden", want: alive},
		{name: "waits for a lock", state: 'S', hasMemory: true, place: "request_wait_answer", want: alive},
		{name: "frozen", state: 'D', hasMemory: true, isFrozen: true, want: alive},
		{name: "killed and frozen", state: 'D', hasMemory: true, isKilled: true, isFrozen: true, want: dead},
		{name: "killed and running", state: 'R', hasMemory: true, isKilled: true, want: alive},
		{name: "killed and traced", state: 't', hasMemory: true, isKilled: true, want: alive},
		{name: "killed in a write", state: 'D', hasMemory: true, isKilled: true, place: "io_schedule", want: alive},
		{name: "killed in a call of lockfs", state: 'D', hasMemory: true, isKilled: true, place: "request_wait_answer", want: dead},
		{name: "frees its memory", state: 'R', want: exiting},
		{name: "closes a lock", state: 'D', place: "request_wait_answer", want: dead},
		{name: "closes a file of another FUSE mount", state: 'D', place: "request_wait_answer", mayAwaitOthers: true, want: alive},
		{name: "closes a file of NFS", state: 'D', place: "rpc_wait_bit_killable", want: alive},
		{name: "exits in a place that is not known", state: 'D', want: alive},
		{name: "PID 1 of a container reaps", state: 'S', place: "do_wait", want: dead},
		{name: "PID 1 of a container waits for strangers", state: 'S', place: "zap_pid_ns_processes", want: dead},
	} {
		th := thread{
			state: c.state, hasMemory: c.hasMemory, isKilled: c.isKilled, sleepFunction: func() string { return c.place },
			isFrozen: func() bool { return c.isFrozen }, mayAwaitOthers: func() bool { return c.mayAwaitOthers },
		}
		if got := th.classify(); got != c.want {
			t.Errorf("%s: liveness = %d, want %d", c.name, got, c.want)
		}
	}
}
