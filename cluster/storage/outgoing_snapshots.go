package storage

import (
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// outgoingSnapshots tracks the snapshots that are being sent to other hosts. After installing a
// snapshot, the recipient needs the entries that follow it, so those entries are kept in the log in
// the meantime. Otherwise a busy cluster could end up sending a host one snapshot after another.
type outgoingSnapshots struct {
	mu      sync.Mutex
	opening int // number of Open calls in progress
	open    map[*outgoingSnapshot]struct{}
	// This map is keyed by the log index of each recently sent snapshot. The value says until when
	// the log must keep the entries that follow the snapshot.
	sent map[uint64]time.Time
}

// keepAfterSending is how long the entries that follow a snapshot are kept after it has been sent.
const keepAfterSending = 10 * time.Second

// outgoingSnapshot is a snapshot that is open for reading, usually to send it to another host.
type outgoingSnapshot struct {
	io.ReadCloser
	all   *outgoingSnapshots
	index uint64
}

// Open opens a snapshot, either to send it to another host or to load it after installing it here.
func (s *SnapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.outgoing.addOpening(1)
	defer s.outgoing.addOpening(-1)
	meta, r, err := s.FileSnapshotStore.Open(id)
	if err != nil {
		// Request a new snapshot. Otherwise a host that needs one would have to wait until the log
		// had grown enough to trigger it.
		if s.onUnreadable != nil {
			s.onUnreadable()
		}
		return nil, nil, err
	}
	return meta, s.outgoing.add(meta.Index, r), nil
}

func (o *outgoingSnapshots) addOpening(n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.opening += n
}

// isEmpty reports whether no snapshot is being read.
func (o *outgoingSnapshots) isEmpty() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.opening == 0 && len(o.open) == 0
}

func (o *outgoingSnapshots) add(index uint64, r io.ReadCloser) io.ReadCloser {
	s := &outgoingSnapshot{ReadCloser: r, all: o, index: index}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.open == nil {
		o.open, o.sent = map[*outgoingSnapshot]struct{}{}, map[uint64]time.Time{}
	}
	o.open[s] = struct{}{}
	return s
}

func (s *outgoingSnapshot) Close() error {
	s.all.mu.Lock()
	delete(s.all.open, s)
	s.all.sent[s.index] = time.Now().Add(keepAfterSending)
	s.all.mu.Unlock()
	return s.ReadCloser.Close()
}

// oldest returns the index of the oldest snapshot that is being sent or was sent recently. exists
// is false if there is none.
func (o *outgoingSnapshots) oldest(now time.Time) (index uint64, exists bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	consider := func(i uint64) {
		if !exists || i < index {
			index, exists = i, true
		}
	}

	for s := range o.open {
		consider(s.index)
	}
	for i, until := range o.sent {
		if now.After(until) {
			delete(o.sent, i)
		} else {
			consider(i)
		}
	}
	return index, exists
}
