package lockfile

import (
	"fmt"
	"os"
	"strings"
)

// NewFilePerm returns the usual permissions of a new file: 0666 minus the umask. It reads
// the umask from /proc, because umask(2) would temporarily change it for other threads.
func NewFilePerm() (uint32, error) {
	status, err := os.ReadFile("/proc/self/status")
	var mask uint32
	if err == nil {
		_, rest, _ := strings.Cut(string(status), "\nUmask:")
		_, err = fmt.Sscanf(rest, "%o", &mask)
	}
	if err != nil {
		return 0, fmt.Errorf("read the umask: %w", err)
	}
	return 0o666 &^ mask, nil
}
