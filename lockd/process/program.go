package process

import (
	"os"
	"path/filepath"
	"strings"
)

// Program returns the file name of a thread's executable, or "" if the thread cannot be inspected.
// Unlike [Comm], it names a script's interpreter. The goroutine that reads the FUSE device must not
// call it.
func Program(tid uint32) string {
	path, err := os.Readlink(processPath(tid, "/exe"))
	if err != nil {
		return ""
	}
	return filepath.Base(strings.TrimSuffix(path, " (deleted)"))
}
