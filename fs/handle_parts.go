package fs

// handleParts are the components that an open handle calls. Only the handle's own methods use them, so a
// component that gets a handle cannot reach others through it.
type handleParts struct {
	*core
	backgroundOpens *backgroundOpens
	emptyFiles      *emptyFiles
	ephemeral       *ephemeralFiles
	fence           *defaultFence
	freshness       *freshness
	locks           *fileLocks
	mappings        *mappings
	notices         *lockNotices
	rangeLocks      *rangeLocks
	rangeOwners     *rangeOwners
	reader          *valueReader
	scratchFiles    *scratchFiles
	sizes           *kernelSizes
	unlinked        *unlinkedFiles
	unreadFiles     *unreadFiles
	writer          *valueWriter
}
