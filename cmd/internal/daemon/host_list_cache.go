package daemon

import (
	"sync"
	"time"

	"github.com/lockfs/lockfs/fs"
)

// A list of at least manyHosts hosts is used for hostListLifetime. `lockfs hosts` opens a file for
// each host, and each needs the whole list.
const (
	manyHosts        = 256
	hostListLifetime = time.Second
)

// hostListCache keeps the files of .lockfs/hosts for a moment, if they are many.
type hostListCache struct {
	mu      sync.Mutex
	list    []fs.HostStatus
	expires time.Time
}

// get returns the list, which the caller must not change. makeList makes a new one.
func (c *hostListCache) get(makeList func() []fs.HostStatus) []fs.HostStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.list) < manyHosts || time.Now().After(c.expires) {
		c.list = makeList()
		c.expires = time.Now().Add(hostListLifetime)
	}
	return c.list
}
