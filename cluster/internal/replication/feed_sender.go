package replication

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/lockd/state"
)

// feedBytes is the maximum amount of entry or snapshot data in one message. Messages are kept small
// so that a follower can tell a slow network from an unresponsive relay.
const feedBytes = 32 << 10

// FeedSender streams the committed log to one of this relay's followers. It reads entries from the
// log only as fast as the stream accepts them, so a slow follower uses no extra memory and does not
// delay the others.
type FeedSender struct {
	Stream    clusterpb.Cluster_FollowServer
	Log       raft.LogStore
	Snapshots raft.SnapshotStore
	Term      func() uint64 // returns raft's term
	Heartbeat time.Duration // interval at which the route is resent

	// Committed returns the index of the last entry that raft passed to the state machine.
	//
	// Restoring a snapshot must not advance this index. Raft keeps the old log until the restore is
	// done, so a higher index could make uncommitted entries in that log look committed.
	Committed func() uint64
	// Route returns the path from the leader to this relay. If it returns an error, the stream to
	// the follower ends.
	Route func() (*clusterpb.Route, error)
	// NewEntries and NewRoute are signaled when the result of Committed or Route may have changed.
	NewEntries, NewRoute <-chan struct{}

	next  uint64 // the next entry to send
	ticks <-chan time.Time
}

// Run streams the committed log to a follower until the stream ends. The argument is the follower's
// commit index.
//
// Run starts with entries that both hosts have, so that the follower can check that the logs have
// not diverged. If this relay has compacted them all, Run starts with a snapshot instead.
func (s *FeedSender) Run(after uint64) error {
	heartbeat := time.NewTicker(s.Heartbeat)
	defer heartbeat.Stop()

	s.next = s.findOverlap(after)
	s.ticks = heartbeat.C

	ready := make(chan struct{})
	close(ready)
	err := s.sendRoute()
	for err == nil {
		entries := s.NewEntries
		if s.next <= s.Committed() {
			entries = ready
		}
		select {
		case <-entries:
			err = s.sendEntries()
		case <-s.NewRoute:
			err = s.sendRoute()
		case <-s.ticks:
			err = s.sendRoute()
		case <-s.Stream.Context().Done():
			err = s.Stream.Context().Err()
		}
	}
	return err
}

// findOverlap returns the index at which to start for a follower with the given commit index. That
// is the last distinctive entry that both hosts have or, if there is none, the first of this log.
func (s *FeedSender) findOverlap(after uint64) uint64 {
	start := max(after, 1)
	for index := min(after, s.Committed()); index > 0; index-- {
		var l raft.Log
		if s.Log.GetLog(index, &l) != nil {
			break
		}
		start = index
		if IsDistinctive(&l) {
			break
		}
	}
	return start
}

// IsDistinctive reports whether an entry has commands. Only such an entry can tell two histories
// apart, because they can easily have identical empty entries at the same index.
func IsDistinctive(l *raft.Log) bool {
	return l.Type == raft.LogCommand && len(l.Data) > len(state.EncodeEntry(nil))
}

func (s *FeedSender) sendRoute() error {
	route, err := s.Route()
	if err != nil {
		return err
	}
	return s.Stream.Send(&clusterpb.Feed{Route: route})
}

// sendEntries sends the next batch of entries. If those entries have been compacted, it sends the
// snapshot instead.
func (s *FeedSender) sendEntries() error {
	last := min(s.Committed(), s.next+raftadapter.MaxAppendEntries-1)
	if last < s.next {
		return nil
	}

	// Term is read after Committed, so it is at least the term in which these entries committed.
	m := &clusterpb.Feed{Term: s.Term()}
	var rest []byte
	for room := feedBytes; s.next <= last && room > 0; s.next++ {
		var l raft.Log
		switch err := s.Log.GetLog(s.next, &l); {
		case errors.Is(err, raft.ErrLogNotFound):
			return s.sendSnapshot()
		case err != nil:
			return fmt.Errorf("read entry %d: %w", s.next, err)
		}
		n := min(room, len(l.Data))
		room, rest = room-n, l.Data[n:]
		m.Entries = append(m.Entries, &clusterpb.FeedEntry{
			Index: l.Index, Term: l.Term, Type: uint32(l.Type), Data: l.Data[:n], Rest: uint64(len(rest)),
		})
	}

	if err := s.Stream.Send(m); err != nil {
		return err
	}
	return s.sendData(bytes.NewReader(rest), int64(len(rest)))
}

func (s *FeedSender) sendSnapshot() error {
	meta, data, err := s.openSnapshot()
	if err != nil {
		return fmt.Errorf("open a snapshot with entry %d: %w", s.next, err)
	}
	defer data.Close()

	err = s.Stream.Send(&clusterpb.Feed{Term: s.Term(), Snapshot: &clusterpb.FeedSnapshot{
		Index: meta.Index, Term: meta.Term, Size: meta.Size,
		Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex,
	}})
	if err != nil {
		return err
	}

	// A follower that skips the snapshot has compared only the term of the snapshot's last entry,
	// so resend that entry if we still have it.
	s.next = meta.Index + 1
	if s.Log.GetLog(meta.Index, new(raft.Log)) == nil {
		s.next = meta.Index
	}
	return s.sendData(data, meta.Size)
}

// openSnapshot opens the newest snapshot, and keeps sending heartbeats in the meantime. Opening can
// be slow, because the store reads the whole file to verify its checksum.
func (s *FeedSender) openSnapshot() (meta *raft.SnapshotMeta, data io.ReadCloser, err error) {
	list, err := s.Snapshots.List()
	if err != nil {
		return nil, nil, err
	}
	if len(list) == 0 || list[0].Index < s.next {
		return nil, nil, raft.ErrLogNotFound
	}

	done := make(chan struct{})
	go func() {
		defer close(done)
		meta, data, err = s.Snapshots.Open(list[0].ID)
	}()
	for {
		select {
		case <-done:
			return meta, data, err
		case <-s.ticks:
			_ = s.sendRoute() // if this fails, so will the next message
		}
	}
}

// sendData reads size bytes from r and sends them in chunks. The previous message must have
// announced this data.
func (s *FeedSender) sendData(r io.Reader, size int64) error {
	for ; size > 0; size -= feedBytes {
		part := make([]byte, min(size, feedBytes))
		if _, err := io.ReadFull(r, part); err != nil {
			return err
		}
		if err := s.Stream.Send(&clusterpb.Feed{Data: part}); err != nil {
			return err
		}
	}
	return nil
}
