package queue

import (
	"maps"
	"math/bits"
	"slices"
)

// longListIndex indexes a long list of granted locks by holder and by mode.
type longListIndex[H comparable] struct {
	byHolder map[H]int32
	byMode   [][modeCount]uint64 // per block of 64 list positions, one bitmap for each mode
}

// add indexes the lock at list position i.
func (x *longListIndex[H]) add(i int, g *grantedLock[H]) {
	x.byHolder[g.holder] = int32(i)
	if i/64 == len(x.byMode) {
		x.byMode = append(x.byMode, [modeCount]uint64{})
	}
	x.byMode[i/64][g.mode] |= 1 << (i % 64)
}

// remove removes the lock at list position i from the index.
func (x *longListIndex[H]) remove(i int, g *grantedLock[H]) {
	delete(x.byHolder, g.holder)
	x.byMode[i/64][g.mode] &^= 1 << (i % 64)
}

// next returns the first position in [i, end) whose lock has one of the given modes, or end if
// there is none.
func (x *longListIndex[H]) next(i, end int, modes modeSet) int {
	for ; i < end; i += 64 - i%64 {
		var found uint64
		for m := NL; m <= EX; m++ {
			if modes&m.bit() != 0 {
				found |= x.byMode[i/64][m]
			}
		}
		if found >>= i % 64; found != 0 {
			return i + bits.TrailingZeros64(found)
		}
	}
	return end
}

// clone returns a deep copy. x may be nil.
func (x *longListIndex[H]) clone() *longListIndex[H] {
	if x == nil {
		return nil
	}
	return &longListIndex[H]{byHolder: maps.Clone(x.byHolder), byMode: slices.Clone(x.byMode)}
}
