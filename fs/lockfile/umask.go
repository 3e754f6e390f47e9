package lockfile

import (
	"fmt"
	"os"
	"strings"
)

// NewFilePerm returns the permissions that Open gives a new file: 0666 less the umask. It avoids
// umask(2), which would change the mask for other threads.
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
