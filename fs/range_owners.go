package fs

import "github.com/lockfs/lockfs/fs/internal/byterange"

// rangeOwners records which FUSE lock owners have byte-range locks, in which session, and through
// which handles. It outlasts the locks, so that their owners learn of a loss.
type rangeOwners struct {
	*core

	byterange.Owners
}
