package await

import (
	"sync"
	"sync/atomic"
)

// Operations counts, for each file, the operations that continue after a program's call has
// returned, such as the last commit of a closed descriptor. To the program they are complete, so
// later requests for the file wait for them. The zero value has none.
type Operations struct {
	count atomic.Int64 // operations in progress
	mu    sync.Mutex
	files map[uint64]*fileOperations // by inode
	all   chan struct{}              // closed when count is 0 again; nil while it is
}

type fileOperations struct {
	count int           // operations in progress
	done  chan struct{} // closed when count is 0
}

// Start notes an operation on a file. The caller calls end when it is complete.
func (c *Operations) Start(ino uint64) (end func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.files == nil {
		c.files = make(map[uint64]*fileOperations)
	}
	file := c.files[ino]
	if file == nil {
		file = &fileOperations{done: make(chan struct{})}
		c.files[ino] = file
	}
	file.count++
	if c.count.Add(1) == 1 {
		c.all = make(chan struct{})
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		file.count--
		if file.count == 0 {
			delete(c.files, ino)
			close(file.done)
		}
		if c.count.Add(-1) == 0 {
			close(c.all)
			c.all = nil
		}
	}
}

// DoneOf returns a channel that is closed when no operation on the file is in progress. It returns
// nil if there is none now.
func (c *Operations) DoneOf(ino uint64) <-chan struct{} {
	if c.count.Load() == 0 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if file := c.files[ino]; file != nil {
		return file.done
	}
	return nil
}

// AllDone returns a channel that is closed when no operation on any file is in progress. It returns
// nil if there is none now.
func (c *Operations) AllDone() <-chan struct{} {
	if c.count.Load() == 0 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.all
}
