package client

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/lockfs/lockfs/fs/lockfile"
)

// readStatusField returns a field of .lockfs/status, from the daemon that serves dir.
func readStatusField(dir, key string) (string, error) {
	tree, err := lockfile.Locate(dir)
	if err != nil {
		return "", err
	}
	name := tree.ControlPath("status")
	fd, err := lockfile.OpenExisting(name, 0) // os.Open would involve the runtime's poller
	if err != nil {
		return "", err
	}
	file := os.NewFile(uintptr(fd), name)
	defer file.Close()
	status, err := io.ReadAll(file)
	if err != nil {
		return "", err
	}

	for line := range strings.Lines(string(status)) {
		if value, found := strings.CutPrefix(line, key+"="); found {
			return strings.TrimSpace(value), nil
		}
	}
	return "", fmt.Errorf("%s names no %s", name, key)
}
