package kernelcache

import "sync"

// knownDirs tracks the directories that the kernel may have cached. The kernel cannot have entries
// or watches in any other directory, so changes there need no invalidation or inotify event. That
// helps because most hosts use only a small part of the tree.
//
// This is safe even if a lookup races with a change. A directory is added to the set before the
// kernel learns of it, and a change is applied before the set is checked. So if the directory is
// missing from the set, the kernel has not looked inside it yet, and will see the change when it
// does.
type knownDirs struct {
	mu   sync.Mutex
	inos map[uint64]struct{}

	allBelow uint64 // see AddAllBelow
}

// AddAllBelow adds to the set every directory whose inode number is less than ino. It is used after
// a reload, when the kernel may have cached any existing directory. It must be called before the
// first request.
func (k *knownDirs) AddAllBelow(ino uint64) { k.allBelow = ino }

// Add records a directory. Call it before sending the reply that passes the directory to the
// kernel.
func (k *knownDirs) Add(ino uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.inos == nil {
		k.inos = make(map[uint64]struct{})
	}
	k.inos[ino] = struct{}{}
}

// Remove forgets a directory that has been deleted from the tree.
func (k *knownDirs) Remove(ino uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.inos, ino)
}

// Has reports whether the kernel may have cached the given directory. The root is always cached,
// and the caller must check for it separately.
func (k *knownDirs) Has(ino uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, found := k.inos[ino]
	return found || ino < k.allBelow
}
