package lockd

import (
	"sync"

	"github.com/lockfs/lockfs/lockd/process"
)

// mounts lets the host find all descriptors that are open on an inode. It holds one lookup function
// per mount; see Host.AddMount.
type mounts struct {
	mu   sync.Mutex
	open []func(process.File) []process.Descriptor
}

func (m *mounts) add(open func(process.File) []process.Descriptor) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.open = append(m.open, open)
}

// openFiles returns the open descriptors for an inode across all mounts.
func (m *mounts) openFiles(file process.File) (all []process.Descriptor) {
	m.mu.Lock()
	mounts := m.open
	m.mu.Unlock()
	for _, open := range mounts {
		all = append(all, open(file)...)
	}
	return all
}
