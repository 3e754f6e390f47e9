package raftadapter

import (
	"runtime"
	"sync"

	"github.com/hashicorp/raft"
)

// LogStore returns the store that raft must get together with this transport. It tells the transport of each append.
func (t *Transport) LogStore(cache *raft.LogCache) raft.LogStore { return logStore{cache, t} }

type logStore struct {
	*raft.LogCache
	trans *Transport
}

func (s logStore) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }

// StoreLogs is called by raft's main goroutine.
func (s logStore) StoreLogs(entries []*raft.Log) error {
	s.trans.appendGate.setAppending(true)
	defer s.trans.appendGate.setAppending(false)
	if s.trans.offerEarly(entries) {
		runtime.Gosched() // the senders run first, on this thread; else they would wait until another thread has woken up
	}
	return s.LogCache.StoreLogs(entries)
}

// appendGate can hold raft's main goroutine in an append to the log. The zero value is ready for use.
type appendGate struct {
	mu          sync.Mutex
	isAppending bool
}

func (g *appendGate) setAppending(isAppending bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.isAppending = isAppending
}

// runInAppend calls f if an append is under way, and reports whether it did. The append does not return before f.
func (g *appendGate) runInAppend(f func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isAppending {
		f()
	}
	return g.isAppending
}
