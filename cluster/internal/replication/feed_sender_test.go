package replication

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
)

// firstFeed is a fake stream that reveals what a FeedSender sends first. It fails on the first
// entry or snapshot, with an error that describes what was sent.
type firstFeed struct{ clusterpb.Cluster_FollowServer }

func (firstFeed) Context() context.Context { return context.Background() }

func (firstFeed) Send(m *clusterpb.Feed) error {
	switch {
	case m.Snapshot != nil:
		return fmt.Errorf("snapshot %d", m.Snapshot.Index)
	case len(m.Entries) > 0:
		return fmt.Errorf("entry %d", m.Entries[0].Index)
	}
	return nil
}

// A relay must first send something that the follower can compare with its own history: a
// nonempty entry that both hosts have, or else a snapshot. If the follower's log ends just before
// the relay's log starts, they share no entry, so the relay must send a snapshot.
func TestFeedStartsWithSomethingToCompare(t *testing.T) {
	log, snapshots := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
	sink, err := snapshots.Create(raft.SnapshotVersionMax, 6, 1, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	entries := []*raft.Log{{Index: 5}, {Index: 6, Data: []byte("some commands")}, {Index: 7}}
	if err := errors.Join(sink.Close(), log.StoreLogs(entries)); err != nil {
		t.Fatal(err)
	}
	for after, want := range map[uint64]string{0: "snapshot 6", 4: "snapshot 6", 5: "entry 5", 6: "entry 6", 7: "entry 6", 9: "entry 6"} {
		sender := FeedSender{
			Stream: firstFeed{}, Log: log, Snapshots: snapshots, Heartbeat: time.Hour,
			Term: func() uint64 { return 1 }, Committed: func() uint64 { return 7 },
			Route: func() (*clusterpb.Route, error) { return &clusterpb.Route{}, nil },
		}
		if got := sender.Run(after).Error(); got != want {
			t.Errorf("a follower that has entry %d first gets %s, want %s", after, got, want)
		}
	}
}
