package daemon

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// ownProgram returns the path through which this program was started. After an upgrade, that path
// leads to the new version, even if the old file was renamed or a symlink was retargeted. The first
// call must be made at startup, while the path still leads to this version.
var ownProgram = sync.OnceValues(func() (string, error) {
	if path, err := exec.LookPath(os.Args[0]); err == nil && isOwnProgram(path) {
		return filepath.Abs(path)
	}
	path, err := os.Executable()
	return strings.TrimSuffix(path, " (deleted)"), err
})

// isOwnProgram reports whether path is this process's executable. A path derived from os.Args[0]
// needs this check, because the parent process can set os.Args[0] to anything.
func isOwnProgram(path string) bool {
	named, err := os.Stat(path)
	own, ownErr := os.Stat("/proc/self/exe")
	return err == nil && ownErr == nil && os.SameFile(named, own)
}
