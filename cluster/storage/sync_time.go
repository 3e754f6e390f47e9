package storage

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// TimeSync measures one sync in a data directory that a daemon is using. It rewrites the first byte
// of the lock file, so that the sync has something to write. fault may be nil.
func TimeSync(dir string, fault Fault) (time.Duration, error) {
	h, err := os.OpenFile(filepath.Join(dir, lockName), os.O_RDWR, 0)
	if err != nil {
		return 0, err
	}
	defer h.Close()
	first := make([]byte, 1)
	if _, err := h.ReadAt(first, 0); err != nil {
		return 0, err
	}
	if _, err := h.WriteAt(first, 0); err != nil {
		return 0, err
	}

	start := time.Now()
	err = errors.Join(fault.check(Operation{Kind: OpFlush}), unix.Fdatasync(int(h.Fd())))
	return time.Since(start), err
}
