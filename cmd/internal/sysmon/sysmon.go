// Package sysmon lowers the cost of the monitor thread of the Go runtime.
package sysmon

import (
	"fmt"
	"os"
	"strconv"
	"time"
)

// SlowDown lets the monitor thread of the Go runtime wake up late, by the given timer slack. While
// any goroutine runs, this thread wakes up every 20 µs to look for a goroutine that blocks its
// processor in a system call. In a program that does little work at a time, but often, this takes a
// quarter of the CPU time. The price of the slack: if every processor is in a system call, a
// goroutine waits that long for one, instead of about 50 µs.
//
// The monitor is the first thread that the runtime creates, before main, and the kernel lists
// threads in the order of their creation. Only root may change the slack of another thread. After
// an error nothing has changed.
func SlowDown(slack time.Duration) error {
	threads, err := os.Open("/proc/self/task")
	if err != nil {
		return err
	}
	defer threads.Close()
	names, err := threads.Readdirnames(2)
	if err != nil {
		return err
	}
	if len(names) < 2 || names[0] != strconv.Itoa(os.Getpid()) {
		return fmt.Errorf("threads are listed as %q", names)
	}
	return os.WriteFile("/proc/"+names[1]+"/timerslack_ns", []byte(strconv.FormatInt(slack.Nanoseconds(), 10)), 0)
}
