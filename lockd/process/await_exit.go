package process

import (
	"time"

	"golang.org/x/sys/unix"
)

// AwaitExit reports whether a process, identified by its pidfd, exits within the time limit. A
// negative limit means no timeout.
func AwaitExit(pidfd int, limit time.Duration) bool {
	deadline := time.Now().Add(limit)
	for {
		timeout := -1
		if limit >= 0 {
			timeout = int(max(0, time.Until(deadline)).Milliseconds())
		}
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, timeout)
		if err != unix.EINTR {
			return n > 0
		}
	}
}
