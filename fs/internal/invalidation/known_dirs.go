package invalidation

import "sync"

// KnownDirs are the directories that the kernel may have cached. The kernel has no names and no
// watches in any other directory, so changes there cost this mount nothing. Most hosts use a small
// part of the tree.
//
// A directory is added before the reply that gives it to the kernel, and the host shows a change
// before it asks here. So if a change finds its directory unknown, every LOOKUP in that directory
// sees the change.
type KnownDirs struct {
	mu   sync.Mutex
	inos map[uint64]struct{}

	allBelow uint64 // see AddAllBelow
}

// AddAllBelow lets all directories with a lower inode number count as known, because the daemon
// before may have given them to the kernel. It must be called before the first request.
func (k *KnownDirs) AddAllBelow(ino uint64) { k.allBelow = ino }

// Add notes a directory that the kernel is about to get.
func (k *KnownDirs) Add(ino uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.inos == nil {
		k.inos = make(map[uint64]struct{})
	}
	k.inos[ino] = struct{}{}
}

// Remove follows the removal of a directory from the tree.
func (k *KnownDirs) Remove(ino uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.inos, ino)
}

// Has reports whether the kernel may have cached a directory other than the root.
func (k *KnownDirs) Has(ino uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, found := k.inos[ino]
	return found || ino < k.allBelow
}
