package kernelcache

import (
	"sync"
	"time"
)

// changedDirs batches the invalidations of directories that were changed through this mount. It
// invalidates each directory at most once per changedDirsTime.
type changedDirs struct {
	mu   sync.Mutex
	dirs map[uint64]struct{}
}

const changedDirsTime = 50 * time.Millisecond

// Add schedules invalidate to be called for dir within changedDirsTime. Repeated calls for the same
// directory in that period are coalesced.
func (c *changedDirs) Add(dir uint64, invalidate func(dir uint64)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dirs == nil {
		c.dirs = make(map[uint64]struct{})
		time.AfterFunc(changedDirsTime, func() { c.Flush(invalidate) })
	}
	c.dirs[dir] = struct{}{}
}

// Flush immediately calls invalidate for all pending directories.
func (c *changedDirs) Flush(invalidate func(dir uint64)) {
	c.mu.Lock()
	dirs := c.dirs
	c.dirs = nil
	c.mu.Unlock()
	for dir := range dirs {
		invalidate(dir)
	}
}
