package daemon

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// ownProgram returns the path by which this program was started. After an upgrade the new version
// is there, also if the old file was renamed or the path is a link that was changed. The first call
// must come at the start.
var ownProgram = sync.OnceValues(func() (string, error) {
	if path, err := exec.LookPath(os.Args[0]); err == nil && isOwnProgram(path) {
		return filepath.Abs(path)
	}
	path, err := os.Executable()
	return strings.TrimSuffix(path, " (deleted)"), err
})

// isOwnProgram reports whether a file is the one that this process runs. Its first argument may
// name another one.
func isOwnProgram(path string) bool {
	named, err := os.Stat(path)
	own, ownErr := os.Stat("/proc/self/exe")
	return err == nil && ownErr == nil && os.SameFile(named, own)
}
