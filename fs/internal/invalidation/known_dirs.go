package invalidation

import "sync"

// KnownDirs tracks the directories that the kernel may have cached. The kernel cannot have entries
// or watches in any other directory, so changes there need no invalidation or inotify event. That
// helps because most hosts use only a small part of the tree.
//
// A concurrent lookup cannot miss a change. A directory is added to the set before any reply tells
// the kernel about it, and a change appears in the host's view before the set is checked. If the
// check does not find the directory, every LOOKUP in it is therefore still to come, and will see
// the change.
type KnownDirs struct {
	mu   sync.Mutex
	inos map[uint64]struct{}

	allBelow uint64 // see AddAllBelow
}

// AddAllBelow treats all directories with inode numbers below ino as known, because the previous
// daemon may have passed them to the kernel. It must be called before the first request.
func (k *KnownDirs) AddAllBelow(ino uint64) { k.allBelow = ino }

// Add records a directory. Call it before sending the reply that passes the directory to the
// kernel.
func (k *KnownDirs) Add(ino uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.inos == nil {
		k.inos = make(map[uint64]struct{})
	}
	k.inos[ino] = struct{}{}
}

// Remove forgets a directory that has been deleted from the tree.
func (k *KnownDirs) Remove(ino uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.inos, ino)
}

// Has reports whether the kernel may have cached the given directory. The root is always cached,
// and the caller must check for it separately.
func (k *KnownDirs) Has(ino uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, found := k.inos[ino]
	return found || ino < k.allBelow
}
