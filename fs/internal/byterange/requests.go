package byterange

import (
	"maps"
	"sync"
)

// Requests tracks the byte-range requests in progress, keyed by FUSE request ID ("unique").
type Requests struct {
	mu        sync.Mutex
	processes map[uint64]Process
}

// Add registers a request and the process that made it.
func (r *Requests) Add(unique uint64, p Process) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.processes == nil {
		r.processes = make(map[uint64]Process)
	}
	r.processes[unique] = p
}

// Remove forgets a request, and reports whether it was known.
func (r *Requests) Remove(unique uint64) (known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, known = r.processes[unique]
	delete(r.processes, unique)
	return known
}

// All returns a copy of all requests.
func (r *Requests) All() map[uint64]Process {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.processes)
}
