package cluster

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/state"
)

// A view shares most of its memory with the current state, but keeps alive whatever has been
// overwritten since. Only the newest checkpoints therefore keep their views. Older ones keep just
// their digests, if they were hashed.
const (
	maxCheckpoints     = 64
	maxCheckpointViews = 4
	maxBytesSinceView  = 32 << 20 // of log entries, between a view and the newest checkpoint
)

// A checkpoint is the state just after an entry that renews sessions. Hosts apply entries in
// batches of different sizes, so these are the only states that all of them are sure to capture.
type checkpoint struct {
	index      uint64
	entryBytes int // size of the log entries since the previous checkpoint

	// checkpointList.mu guards these two fields. At most one of them is set.
	view   *state.View
	digest *checkpointDigest
}

// A checkpointDigest is the hash of a checkpoint, which may still be in progress.
type checkpointDigest struct {
	index uint64
	done  chan struct{} // closed once the fields below are set
	sum   string
	cost  time.Duration // CPU time
}

// checkpointList holds this host's recent checkpoints, and hashes them on demand.
type checkpointList struct {
	hashMu sync.Mutex // held while hashing, which thus uses one core at most

	mu   sync.Mutex
	list []checkpoint // oldest first

	newest indexBroadcast // the newest checkpoint
	chosen indexBroadcast // the checkpoint that this host's followers should compare
}

// add records a checkpoint. It takes constant time.
func (l *checkpointList) add(view *state.View, entryBytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.list) == maxCheckpoints {
		l.list = slices.Delete(l.list, 0, 1)
	}
	l.list = append(l.list, checkpoint{index: view.Index(), entryBytes: entryBytes, view: view})

	bytesSince := 0
	for i := len(l.list) - 1; i >= 0; i-- {
		if len(l.list)-i > maxCheckpointViews || bytesSince > maxBytesSinceView {
			l.list[i].view = nil
		}
		bytesSince += l.list[i].entryBytes
	}
	l.newest.set(view.Index())
}

// clear forgets all checkpoints. Call it when a snapshot replaces the state.
func (l *checkpointList) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list = nil
}

// startDigest starts hashing the checkpoint at the given index in the background, unless that was
// done before. It returns nil if this host does not have the checkpoint.
func (l *checkpointList) startDigest(index uint64) *checkpointDigest {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.list, func(c checkpoint) bool { return c.index == index })
	if i < 0 {
		return nil
	}
	c := &l.list[i]
	if c.view != nil {
		c.digest = &checkpointDigest{index: index, done: make(chan struct{})}
		go l.hash(c.view, c.digest) // Close does not wait for this, so it cannot delay a reload
		c.view = nil
	}
	return c.digest
}

// hash completes d. It measures CPU time, because elapsed time would make a small state look
// expensive on a busy machine.
func (l *checkpointList) hash(view *state.View, d *checkpointDigest) {
	l.hashMu.Lock()
	defer l.hashMu.Unlock()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	began := threadCPUTime()
	sum := view.Digest()
	d.sum = string(sum[:])
	d.cost = threadCPUTime() - began
	close(d.done)
}

func threadCPUTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // Linux always has this clock
	return time.Duration(t.Nano())
}

// await waits until the digest is complete. It returns false if ctx is done first.
func (d *checkpointDigest) await(ctx context.Context) bool {
	select {
	case <-d.done:
		return true
	case <-ctx.Done():
		return false
	}
}

// indexBroadcast holds a log index that any number of goroutines can watch. The zero value is ready
// for use.
type indexBroadcast struct {
	mu      sync.Mutex
	index   uint64
	changed chan struct{} // nil while nobody watches
}

func (b *indexBroadcast) set(index uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.index = index
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// get returns the index, and a channel that the next call to set closes.
func (b *indexBroadcast) get() (index uint64, changed <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.changed == nil {
		b.changed = make(chan struct{})
	}
	return b.index, b.changed
}
