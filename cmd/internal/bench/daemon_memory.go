package bench

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
)

// heapTimeout limits how long to wait for a daemon to run a garbage collection.
const heapTimeout = 30 * time.Second

// heapSize returns the combined live heap size of the daemons that serve the mounts, counting each
// daemon once.
func (p benchDirs) heapSize() (bytes int64, err error) {
	var seen []string
	for _, m := range p.mounts {
		status, err := m.Status("bench")
		if err != nil {
			return 0, err
		}
		if pid := status.Get("pid"); slices.Contains(seen, pid) {
			continue
		} else {
			seen = append(seen, pid)
		}
		heap, err := daemonHeapSize(m)
		if err != nil {
			return 0, err
		}
		bytes += heap
	}
	return bytes, nil
}

// daemonHeapSize returns a daemon's live heap size from .lockfs/status. It waits for two garbage
// collections to finish, so that the second one is certain to have started after the call.
func daemonHeapSize(m control.Mount) (bytes int64, err error) {
	first := int64(-1)
	for began := time.Now(); time.Since(began) < heapTimeout; {
		status, err := m.Status("bench")
		if err != nil {
			return 0, err
		}
		heap, err1 := strconv.ParseInt(status.Get("heap"), 10, 64)
		cycles, err2 := strconv.ParseInt(status.Get("gc"), 10, 64)
		if err1 != nil || err2 != nil {
			return 0, fmt.Errorf("%s: heap=%q, gc=%q", m.ControlPath("status"), status.Get("heap"), status.Get("gc"))
		}

		if first < 0 {
			first = cycles
		}
		if cycles >= first+2 {
			return heap, nil
		}
		if err := causeGarbage(m); err != nil {
			return 0, err
		}
	}
	return 0, fmt.Errorf("the daemon's memory: no collection within %v", heapTimeout)
}

// causeGarbage makes a daemon allocate memory, so that its next garbage collection happens sooner.
// It does so by reading the metrics. If those are unavailable, it lists .lockfs/held, which
// allocates far less.
func causeGarbage(m control.Mount) error {
	_, err := os.ReadFile(m.ControlPath("metrics"))
	if errors.Is(err, os.ErrPermission) || errors.Is(err, os.ErrNotExist) {
		_, err = os.ReadDir(m.ControlPath("held"))
	}
	return err
}
