// Package sysmon reduces the CPU cost of the Go runtime's system monitor (sysmon) thread.
package sysmon

import (
	"fmt"
	"os"
	"strconv"
	"time"
)

// SlowDown sets the timer slack of the Go runtime's sysmon thread, so that it wakes up less often.
// While any goroutine is running, sysmon wakes every 20 µs to look for goroutines that are blocked
// in system calls. In a program that does frequent, small pieces of work, that takes a quarter of
// the CPU time. The trade-off is that when every processor is in a system call, a runnable
// goroutine waits for up to slack instead of about 50 µs.
//
// SlowDown relies on sysmon being the first thread that the runtime creates, and on the kernel
// listing threads in creation order. Only root can change another thread's slack. On error, nothing
// has changed.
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
