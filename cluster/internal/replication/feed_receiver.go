package replication

import (
	"fmt"
	"io"
	"math"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
)

// FeedReceiver receives entries and snapshots from a relay's FeedSender, and writes them to this
// host's log.
type FeedReceiver struct {
	Log     raftadapter.RelayedLog
	Receive func() (*clusterpb.Feed, error) // returns the next message

	leader raftadapter.Leader // the leader named in the last route
}

// Handle processes one message, and also receives any data chunks that follow it. After an error,
// the caller must close the stream.
func (r *FeedReceiver) Handle(m *clusterpb.Feed) error {
	switch {
	case m.Route != nil:
		r.leader = raftadapter.Leader{ID: raft.ServerID(m.Route.Leader.GetHost()), Address: raft.ServerAddress(m.Route.Leader.GetAddress())}
		if !m.Route.HasContact {
			return nil
		}
		return r.Log.Append(raftadapter.Origin{Leader: r.leader}, nil)
	case m.Snapshot != nil:
		data := &feedData{receive: r.Receive, left: m.Snapshot.Size}
		if err := r.Log.Install(raftadapter.Origin{Leader: r.leader, Term: m.Term}, m.Snapshot, data); err != nil {
			return fmt.Errorf("install the snapshot of entry %d: %w", m.Snapshot.Index, err)
		}
		_, err := io.Copy(io.Discard, data) // drain the data if the snapshot was not needed
		return err
	case len(m.Entries) > 0:
		entries, err := r.completeEntries(m.Entries)
		if err != nil {
			return err
		}
		return r.Log.Append(raftadapter.Origin{Leader: r.leader, Term: m.Term}, entries)
	}
	return fmt.Errorf("%w: it has no route, entries or snapshot", raftadapter.ErrMalformed)
}

// completeEntries converts a message's entries to raft's type, and receives the remaining data of
// any entry that was split.
func (r *FeedReceiver) completeEntries(list []*clusterpb.FeedEntry) ([]*raft.Log, error) {
	entries := make([]*raft.Log, len(list))
	for i, e := range list {
		if e.Rest > raftadapter.MaxEntry || e.Type > math.MaxUint8 {
			return nil, fmt.Errorf("%w: entry %d", raftadapter.ErrMalformed, e.Index)
		}
		data := append(e.Data, make([]byte, e.Rest)...)
		if _, err := io.ReadFull(&feedData{receive: r.Receive, left: int64(e.Rest)}, data[len(e.Data):]); err != nil {
			return nil, err
		}
		entries[i] = &raft.Log{Index: e.Index, Term: e.Term, Type: raft.LogType(e.Type), Data: data}
	}
	return entries, nil
}

// feedData is an io.Reader for a snapshot or a large entry that a relay sends in several chunks.
type feedData struct {
	receive func() (*clusterpb.Feed, error)
	left    int64  // bytes still to be received
	part    []byte // received but not yet read
	err     error
}

func (d *feedData) Read(b []byte) (int, error) {
	if len(d.part) == 0 && d.err == nil {
		d.part, d.err = d.nextPart()
	}
	n := copy(b, d.part)
	d.part = d.part[n:]
	return n, d.err
}

func (d *feedData) nextPart() ([]byte, error) {
	if d.left <= 0 {
		return nil, io.EOF
	}
	m, err := d.receive()
	if err != nil {
		return nil, fmt.Errorf("receive %d more bytes: %w", d.left, err)
	}
	if len(m.Data) == 0 || int64(len(m.Data)) > d.left {
		return nil, fmt.Errorf("%w: received %d bytes, but %d are missing", raftadapter.ErrMalformed, len(m.Data), d.left)
	}
	d.left -= int64(len(m.Data))
	return m.Data, nil
}
