package invalidation

import (
	"sync"
	"time"
)

// ChangedDirs collects the directories in which requests of this mount change names, for
// changedDirsTime.
type ChangedDirs struct {
	mu   sync.Mutex
	dirs map[uint64]struct{}
}

const changedDirsTime = 50 * time.Millisecond

// Add adds a directory. At the end of the time it calls invalidate once for each directory.
func (c *ChangedDirs) Add(dir uint64, invalidate func(dir uint64)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dirs == nil {
		c.dirs = make(map[uint64]struct{})
		time.AfterFunc(changedDirsTime, func() { c.Flush(invalidate) })
	}
	c.dirs[dir] = struct{}{}
}

// Flush calls invalidate for the directories so far.
func (c *ChangedDirs) Flush(invalidate func(dir uint64)) {
	c.mu.Lock()
	dirs := c.dirs
	c.dirs = nil
	c.mu.Unlock()
	for dir := range dirs {
		invalidate(dir)
	}
}
