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
	status, err := readFile(name)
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

// readFile is like os.ReadFile, which would involve the runtime's poller.
func readFile(name string) ([]byte, error) { return readFileWithFlags(name, 0) }

func readFileWithFlags(name string, flags int) ([]byte, error) {
	fd, err := lockfile.OpenExisting(name, flags)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), name)
	defer file.Close()
	return io.ReadAll(file)
}
