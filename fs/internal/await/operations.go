package await

import (
	"sync"
	"sync/atomic"
)

// Operations tracks, per file, the operations that are still running after the system call that
// started them has returned, such as the final commit of a closed descriptor. The program considers
// them complete, so later requests for the file must wait for them. The zero value is ready to use.
type Operations struct {
	count atomic.Int64 // operations in progress
	mu    sync.Mutex
	files map[uint64]*fileOperations // by inode
	all   chan struct{}              // closed when count drops to 0; nil while count is 0
}

type fileOperations struct {
	count int           // operations in progress
	done  chan struct{} // closed when count is 0
}

// Start registers an operation on a file. The caller must call the returned function when the
// operation completes.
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

// DoneOf returns a channel that is closed once the file has no operations in progress, or nil if it
// has none at the moment.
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

// AllDone returns a channel that is closed once no file has operations in progress. If no operation
// is in progress at the moment, it returns nil.
func (c *Operations) AllDone() <-chan struct{} {
	if c.count.Load() == 0 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.all
}
