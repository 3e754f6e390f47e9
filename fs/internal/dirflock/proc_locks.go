package dirflock

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// A flock is a lock or a request in /proc/locks.
type flock struct {
	ino       uint64
	pid       int // 0 if the process is outside this PID namespace
	isWaiting bool
}

// readFlocks returns the flock(2) locks and requests that the kernel keeps for a mount. They are
// all on directories, because it forwards the others to the daemon.
func readFlocks(dev uint64) []flock {
	text, _ := os.ReadFile("/proc/locks") // without it, nobody is found
	return parseFlocks(string(text), dev)
}

// parseFlocks parses lines such as "3: -> FLOCK  ADVISORY  WRITE 812 00:2f:17 0 EOF".
func parseFlocks(text string, dev uint64) []flock {
	device := fmt.Sprintf("%02x:%02x:", unix.Major(dev), unix.Minor(dev))
	var flocks []flock
	for line := range strings.Lines(text) {
		before, after, _ := strings.Cut(line, " FLOCK ")
		fields := strings.Fields(after)
		if len(fields) < 4 {
			continue
		}
		inode, isOnMount := strings.CutPrefix(fields[3], device)
		ino, inoErr := strconv.ParseUint(inode, 10, 64)
		pid, pidErr := strconv.Atoi(fields[2])
		if isOnMount && inoErr == nil && pidErr == nil {
			flocks = append(flocks, flock{ino: ino, pid: pid, isWaiting: strings.HasSuffix(before, "->")})
		}
	}
	return flocks
}
