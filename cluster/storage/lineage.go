package storage

import (
	"fmt"
	"strconv"
	"time"
)

// The ID of a cluster that was restored with --replaces says which clusters it replaces. That needs
// no change to the protocol, because every version of lockfs sends its cluster ID when it connects.
// The 32 hex digits of such an ID are:
//
//	parent (16)  family (5)  time (8)  random (3)
//
// The parent is the second half of the ID of the snapshot's cluster. The family is the start of
// that half, so it passes from the original cluster, whose ID is random, to all its descendants. The
// time is that of the restore, in Unix seconds. It orders clusters that cannot know of each other,
// such as two restores of one snapshot.
//
// Up to 0.13, a restore chose the whole second half at random, and only the parent was compared.
const (
	idDigits     = 32
	parentDigits = 16
	familyDigits = 5
	timeDigits   = 8

	timeStart = parentDigits + familyDigits
	maxTime   = 1<<(4*timeDigits) - 1
)

// newSuccessorID returns an ID for a cluster that replaces the given one, whose ID must have
// idDigits digits.
func newSuccessorID(parent string, now time.Time) string {
	// A cluster must be later than its parent even if a clock is wrong.
	seconds := min(max(now.Unix(), restoreTimeOf(parent)+1), maxTime)
	id := fmt.Sprintf("%s%s%0*x", parent[parentDigits:], familyOf(parent), timeDigits, seconds)
	return id + NewID()[len(id):]
}

// Replaces reports whether the first cluster was restored in order to replace the second, or is a
// later restore of the same original cluster. Both arguments are cluster IDs.
func Replaces(successor, cluster string) bool {
	if !AreRelated(successor, cluster) || isChild(cluster, successor) {
		return false
	}
	return isChild(successor, cluster) || restoreTimeOf(successor) > restoreTimeOf(cluster)
}

// AreRelated reports whether two different clusters descend from the same original one, by restores
// with --replaces. Either may be the original itself.
func AreRelated(a, b string) bool {
	if a == b || len(a) != idDigits || len(b) != idDigits {
		return false
	}
	haveSameParent := a[:parentDigits] == b[:parentDigits]
	isEitherDated := restoreTimeOf(a) != 0 || restoreTimeOf(b) != 0
	haveSameFamily := isEitherDated && familyOf(a) == familyOf(b)
	return isChild(a, b) || isChild(b, a) || haveSameParent || haveSameFamily
}

func isChild(id, parent string) bool { return id[:parentDigits] == parent[parentDigits:] }

func familyOf(id string) string { return id[parentDigits:timeStart] }

// restoreTimeOf returns the time in an ID from newSuccessorID, and 0 for any other ID. Such an ID is
// recognized by its family, which also starts its parent.
func restoreTimeOf(id string) int64 {
	if id[:familyDigits] != familyOf(id) {
		return 0
	}
	seconds, err := strconv.ParseUint(id[timeStart:timeStart+timeDigits], 16, 4*timeDigits)
	if err != nil {
		return 0
	}
	return int64(seconds)
}
