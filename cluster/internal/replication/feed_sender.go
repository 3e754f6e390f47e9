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
)

// feedBytes is the most bytes of entries or of a snapshot in one message. Messages are small, so
// that a follower can tell a slow network from a silent relay.
const feedBytes = 32 << 10

// FeedSender sends the committed log to one follower of this relay. It reads the entries from the
// log when the stream has room. So a slow follower costs no memory and delays no other one.
type FeedSender struct {
	Stream    clusterpb.Cluster_FollowServer
	Log       raft.LogStore
	Snapshots raft.SnapshotStore
	Term      func() uint64 // returns raft's term
	Heartbeat time.Duration // between two routes

	// Committed returns the last entry that raft has given to the state machine. A snapshot must
	// not count: raft restores it before it drops the old log, which may have entries that were
	// never committed.
	Committed func() uint64
	// Route returns the route of this relay, or an error that ends the stream.
	Route func() (*clusterpb.Route, error)
	// NewEntries and NewRoute get a value when the results of these two may have changed.
	NewEntries, NewRoute <-chan struct{}

	next  uint64 // the next entry to send
	ticks <-chan time.Time
}

// Run sends everything after an entry, until the stream ends. It starts with the last entry that
// both hosts have, so that the follower can compare it (raftadapter.ErrContradiction). If this
// relay has compacted that entry, it sends the snapshot instead, because later entries alone would
// fit any history.
func (s *FeedSender) Run(after uint64) error {
	heartbeat := time.NewTicker(s.Heartbeat)
	defer heartbeat.Stop()
	s.next, s.ticks = max(after, 1), heartbeat.C
	if common := min(after, s.Committed()); s.Log.GetLog(common, new(raft.Log)) == nil {
		s.next = common
	}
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

func (s *FeedSender) sendRoute() error {
	route, err := s.Route()
	if err != nil {
		return err
	}
	return s.Stream.Send(&clusterpb.Feed{Route: route})
}

// sendEntries sends the next entries, or the snapshot if that has replaced them.
func (s *FeedSender) sendEntries() error {
	last := min(s.Committed(), s.next+raftadapter.MaxAppendEntries-1)
	if last < s.next {
		return nil
	}
	m := &clusterpb.Feed{Term: s.Term()} // read after the index, so it is not older than the commit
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
	// A follower that skips the snapshot has matched only the term of its last entry.
	s.next = meta.Index + 1
	if s.Log.GetLog(meta.Index, new(raft.Log)) == nil {
		s.next = meta.Index
	}
	return s.sendData(data, meta.Size)
}

// openSnapshot opens the newest snapshot. The store first reads all of it for the checksum, so
// heartbeats continue meanwhile.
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
			_ = s.sendRoute() // a later message fails likewise
		}
	}
}

// sendData sends the bytes that the last message has announced.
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
