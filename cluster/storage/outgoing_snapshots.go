package storage

import (
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// outgoingSnapshots knows which snapshots are being sent to other hosts. A host that gets one needs
// the entries after it next, so the log keeps these meanwhile. Otherwise a busy cluster might send
// a host one snapshot after another.
type outgoingSnapshots struct {
	mu      sync.Mutex
	opening int // snapshots that Open is about to add to open
	open    map[*outgoingSnapshot]struct{}
	// by the entry that a snapshot is of: until when the entries after it are kept
	sent map[uint64]time.Time
}

// keepAfterSending is how long the entries after a snapshot are kept when it was sent.
const keepAfterSending = 10 * time.Second

// outgoingSnapshot is a snapshot that is being read.
type outgoingSnapshot struct {
	io.ReadCloser
	all   *outgoingSnapshots
	index uint64
}

// Open opens a snapshot to send it to another host, or to restore it here after it was installed.
func (s *SnapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.outgoing.addOpening(1)
	defer s.outgoing.addOpening(-1)
	meta, r, err := s.FileSnapshotStore.Open(id)
	if err != nil {
		// a host that needs a snapshot would wait until the log has grown enough for the next one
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

// oldest returns the entry that the oldest outgoing snapshot is of. exists is false if no host
// needs the entries after one.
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
