package feed

import (
	"sync"
	"syscall"

	"github.com/lockfs/lockfs/lockd"
)

// A Key identifies a feed within a mount. It includes the user, so that nobody can add lines to
// another user's feed, or find out that it exists.
//
// The program chooses the ID at random. If the daemon counted instead, an ID from before a restart
// could name another program's feed.
type Key struct {
	UID uint32
	ID  uint64
}

// A Table holds the open feeds of one mount. Host must be set.
type Table struct {
	Host *lockd.Host
	// IsLinearizable tells the programs that each of their opens waits for a round trip.
	IsLinearizable bool

	mu    sync.Mutex
	feeds map[Key]*Feed
}

// Open creates a feed. It fails with EEXIST if the key is in use.
func (t *Table) Open(key Key) (*Feed, syscall.Errno) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.feeds[key] != nil {
		return nil, syscall.EEXIST
	}
	if t.feeds == nil {
		t.feeds = make(map[Key]*Feed)
	}
	f := &Feed{table: t, key: key, wake: make(chan struct{}, 1), topics: make(map[uint64]*Topic)}
	f.waitLimit = waitLimitOf(t.Host, key.UID)
	t.feeds[key] = f
	return f, 0
}

// Find returns an open feed, or nil.
func (t *Table) Find(key Key) *Feed {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.feeds[key]
}

func (t *Table) remove(key Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.feeds, key)
}
