package cluster

import (
	"slices"
	"testing"

	"github.com/lockfs/lockfs/lockd/state"
)

func TestOldCheckpointsKeepOnlyTheirDigests(t *testing.T) {
	for entryBytes, want := range map[int][]uint64{0: {1, 7, 8, 9, 10}, maxBytesSinceView: {1, 9, 10}, 2 * maxBytesSinceView: {1, 10}} {
		var checkpoints checkpointList
		s := state.New()
		for index := uint64(1); index <= 10; index++ {
			_, err := s.AppendApplied(nil, index, state.EncodeEntry(nil))
			must(t, err)
			checkpoints.add(s.View(), entryBytes)
			checkpoints.startDigest(1)
		}

		var got []uint64
		for index := range uint64(12) {
			if d := checkpoints.startDigest(index); d != nil && d.await(t.Context()) {
				got = append(got, index)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("with %d bytes between checkpoints, digests exist for %v, want %v", entryBytes, got, want)
		}
	}
}
