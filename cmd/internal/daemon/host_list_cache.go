package daemon

import (
	"sync"
	"time"

	"github.com/lockfs/lockfs/fs"
)

// A host list with at least manyHosts entries is cached for hostListLifetime. Without the cache,
// `lockfs hosts` would take quadratic time, because it opens one file per host and each open needs
// the whole list.
const (
	manyHosts        = 256
	hostListLifetime = time.Second
)

// hostListCache briefly caches the contents of .lockfs/hosts in large clusters.
type hostListCache struct {
	mu      sync.Mutex
	list    []fs.HostStatus
	expires time.Time
}

// get returns the host list, calling makeList unless a cached one is usable. The caller must not
// modify the result.
func (c *hostListCache) get(makeList func() []fs.HostStatus) []fs.HostStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.list) < manyHosts || time.Now().After(c.expires) {
		c.list = makeList()
		c.expires = time.Now().Add(hostListLifetime)
	}
	return c.list
}
