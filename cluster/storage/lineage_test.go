package storage

import (
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

var firstRestore = time.Date(2027, time.March, 1, 0, 0, 0, 0, time.UTC)

const originalID = "0123456789abcdeffedcba9876543210"

func TestEachRestoreReplacesAllEarlierOnes(t *testing.T) {
	const unrelated = "aaaaaaaabbbbbbbbccccccccdddddddd"
	property.Check(t, func(t *rapid.T) {
		now := firstRestore
		clusters := []string{originalID}
		strangers := []string{unrelated, newSuccessorID(unrelated, now), "", "short"}
		for range 6 {
			now = now.Add(time.Duration(rapid.IntRange(1, 1e8).Draw(t, "seconds")) * time.Second)
			parent := rapid.SampledFrom(clusters).Draw(t, "parent")
			id := newSuccessorID(parent, now)
			if len(id) != idDigits || !strings.HasSuffix(parent, id[:16]) {
				t.Fatalf("0.13 would not recognize %s as the successor of %s", id, parent)
			}
			for _, earlier := range clusters {
				if !Replaces(id, earlier) || Replaces(earlier, id) {
					t.Fatalf("%s must replace %s, and not the reverse", id, earlier)
				}
			}
			for _, other := range append(strangers, id) {
				if AreRelated(id, other) || Replaces(id, other) || Replaces(other, id) {
					t.Fatalf("%s and %q are taken for relatives", id, other)
				}
			}
			clusters = append(clusters, id)
		}
	})
}

func TestReplacesWithWrongClocksAndUndatedIDs(t *testing.T) {
	child := newSuccessorID(originalID, firstRestore)
	undatedChild := originalID[16:] + "1111111122222222" // as 0.13 makes them
	for name, pair := range map[string]struct{ newer, older string }{
		"a clock in the past":     {newSuccessorID(child, time.Unix(-5, 0)), child},
		"a clock in the future":   {newSuccessorID(child, firstRestore.AddDate(500, 0, 0)), child},
		"an undated child":        {undatedChild, originalID},
		"an undated sibling":      {child, undatedChild},
		"an undated parent":       {newSuccessorID(undatedChild, firstRestore), undatedChild},
		"undated, of a dated one": {child[16:] + "3333333344444444", child},
	} {
		if !Replaces(pair.newer, pair.older) || Replaces(pair.older, pair.newer) {
			t.Errorf("%s: %s must replace %s, and not the reverse", name, pair.newer, pair.older)
		}
	}
}
