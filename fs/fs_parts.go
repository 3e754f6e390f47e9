// This file wires up the components of a mount. Each one embeds the shared core, and has pointers to
// the other components that it calls.

package fs

// connectParts initializes the components of a new mount and links them to each other.
func (f *FS) connectParts() {
	f.control = f.newControlDir()
	f.freshness = freshness{core: f.core}
	f.inspector = lockInspector{core: f.core, control: f.control}
	f.finder = lockFinder{core: f.core}
	f.dlmfs = dlmfsView{core: f.core}
	f.unlinked = unlinkedFiles{core: f.core}
	f.ephemeral = ephemeralFiles{core: f.core}
	f.staleCalls = staleCalls{core: f.core, ephemeral: &f.ephemeral}
	f.emptyFiles = emptyFiles{core: f.core, unlinked: &f.unlinked}
	f.sizes = kernelSizes{core: f.core}
	f.unreadFiles = unreadFiles{core: f.core, sizes: &f.sizes}
	f.rangeOwners = rangeOwners{core: f.core}
	f.notices = lockNotices{core: f.core}
	f.writer = valueWriter{
		core:        f.core,
		emptyFiles:  &f.emptyFiles,
		ephemeral:   &f.ephemeral,
		rangeOwners: &f.rangeOwners,
		sizes:       &f.sizes,
		unlinked:    &f.unlinked,
	}
}
