package fs

import "sync"

// knownDirs are the directories that the kernel may have cached. The kernel has no names and no watches in any other directory, so changes
// there cost this mount nothing. Most hosts use a small part of the tree.
//
// A directory is added before the reply that gives it to the kernel, and the host shows a change before it asks here. So if a change finds
// its directory unknown, every LOOKUP in that directory sees the change.
type knownDirs struct {
	mu   sync.Mutex
	inos map[uint64]struct{}

	absentNames absentNames // in these directories

	formerEnd uint64 // inodes below it count as known, since a former daemon served the mount; set before the first request
}

func (k *knownDirs) add(ino uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.inos == nil {
		k.inos = make(map[uint64]struct{})
	}
	k.inos[ino] = struct{}{}
}

// remove follows the removal of a directory from the tree.
func (k *knownDirs) remove(ino uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.inos, ino)
}

func (k *knownDirs) has(ino uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, found := k.inos[ino]
	return found || ino == rootIno || ino < k.formerEnd
}
