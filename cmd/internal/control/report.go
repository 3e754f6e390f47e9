package control

import (
	"os"
	"path/filepath"

	"github.com/lockfs/lockfs/lockd/state"
)

// readReport reads .lockfs/jobs or .lockfs/services. It reaches the file through a tree path, so
// that the report covers that path even if the caller may not list a directory above it.
func (m Mount) readReport(name, path string) ([]byte, error) {
	if path == "" || m.DescribeStaleView() != "" { // without a quorum, a path may not resolve
		return os.ReadFile(m.ControlPath(name))
	}
	if isDir, err := m.IsDir(path); err == nil {
		if isDir {
			path = filepath.Join(path, state.LockName)
		}
		if text, err := os.ReadFile(filepath.Join(m.listingDir("held", path), name)); err == nil {
			return text, nil
		}
	}
	// The path is gone, or the daemon is older.
	return os.ReadFile(m.ControlPath(name))
}
