package queue

import (
	"maps"
	"math/bits"
	"slices"
)

// longListIndex finds locks in a long list of granted locks, by their holder and by their mode.
type longListIndex[H comparable] struct {
	byHolder map[H]int32
	byMode   [][modeCount]uint64 // for 64 places of the list each: a bit for each lock in that mode
}

// add enters a lock at place i of the list.
func (x *longListIndex[H]) add(i int, g *grantedLock[H]) {
	x.byHolder[g.holder] = int32(i)
	if i/64 == len(x.byMode) {
		x.byMode = append(x.byMode, [modeCount]uint64{})
	}
	x.byMode[i/64][g.mode] |= 1 << (i % 64)
}

// remove takes the lock at place i out.
func (x *longListIndex[H]) remove(i int, g *grantedLock[H]) {
	delete(x.byHolder, g.holder)
	x.byMode[i/64][g.mode] &^= 1 << (i % 64)
}

// next returns the first place from i on, and before end, whose lock has one of the modes. Without
// such a lock it returns end.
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

// clone returns a copy that can change independently. x may be nil.
func (x *longListIndex[H]) clone() *longListIndex[H] {
	if x == nil {
		return nil
	}
	return &longListIndex[H]{byHolder: maps.Clone(x.byHolder), byMode: slices.Clone(x.byMode)}
}
