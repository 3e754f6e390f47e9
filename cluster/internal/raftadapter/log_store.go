package raftadapter

import (
	"errors"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// logStore is the log store that raft sees. It retries certain failed operations until they
// succeed, because raft would mishandle the error:
//
//   - A leader would use a new configuration even if appending it failed, and so compute its quorum
//     from a configuration that no other host has.
//   - A follower would forget that it had truncated its log if the truncation or the next append
//     failed. It would then reject all entries forever.
//   - A follower that had installed a snapshot would keep its old log if reading or deleting that
//     log failed. No later entry could then be appended.
//   - Raft would panic if it could not read a committed entry.
//
// During the retries, the transport treats the disk as hung, and neither sends nor acknowledges
// heartbeats. Other failed appends are safe to report: a leader steps down, and a follower rejects
// the request.
type logStore struct {
	cache *raft.LogCache
	trans *Transport

	wasCut      atomic.Bool               // the log was truncated since the last append
	failedAt    atomic.Pointer[time.Time] // time of the last append if it failed, or nil
	retryCount  atomic.Int32              // number of operations being retried
	lastCommand atomic.Pointer[entryID]   // see Raft.LastCommand
}

var (
	_ raft.LogStore          = (*logStore)(nil)
	_ raft.MonotonicLogStore = (*logStore)(nil)
)

// diskRetryPause is the delay between attempts at a failing disk operation.
const diskRetryPause = 250 * time.Millisecond

func (s *logStore) IsMonotonic() bool              { return s.cache.IsMonotonic() }
func (s *logStore) LastIndex() (uint64, error)     { return s.cache.LastIndex() }
func (s *logStore) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }

func (s *logStore) FirstIndex() (first uint64, err error) {
	s.retry(func() error {
		first, err = s.cache.FirstIndex()
		return err
	})
	return first, nil
}

// StoreLogs appends entries. Only raft's main goroutine calls it.
//
// It retries until it succeeds if the log has just been truncated, or if a leader is appending a
// configuration change. Raft would mishandle an error in either case (see logStore).
func (s *logStore) StoreLogs(entries []*raft.Log) error {
	defer s.trans.writes.beginAppend()()
	// an append means that there is a leader, possibly this host
	s.trans.contactBeforeVotes.Store(nil)

	if s.trans.offerEarly(entries) {
		// Yield this thread to the goroutines that send the entries early. Otherwise they would
		// have to wait for another thread to wake up.
		runtime.Gosched()
	}

	store := func() error {
		start := time.Now()
		err := s.cache.StoreLogs(entries)
		if err == nil {
			s.trans.batching.noteSync(time.Since(start))
			s.failedAt.Store(nil)
			s.noteLastCommand(entries)
		} else {
			s.failedAt.Store(new(time.Now()))
		}
		return err
	}

	if s.wasCut.Swap(false) || s.isChangingConfiguration(entries) {
		s.retry(store)
		return nil
	}
	return store()
}

// isChangingConfiguration reports whether this host is appending a configuration as the leader.
func (s *logStore) isChangingConfiguration(entries []*raft.Log) bool {
	return slices.ContainsFunc(entries, isConfiguration) && s.trans.raft().State() == raft.Leader
}

func (s *logStore) noteLastCommand(entries []*raft.Log) {
	for _, l := range slices.Backward(entries) {
		if l.Type == raft.LogCommand {
			s.lastCommand.Store(&entryID{l.Index, l.Term})
			return
		}
	}
}

func isConfiguration(l *raft.Log) bool { return l.Type == raft.LogConfiguration }

// DeleteRange deletes entries from the start or the end of the log. A truncation at the end is
// retried until it succeeds.
func (s *logStore) DeleteRange(first, last uint64) error {
	if end, err := s.cache.LastIndex(); err == nil && last < end {
		// Keep the last applied entry, even if many uncommitted entries follow it, so that
		// checkHistory has something to compare.
		if last == s.trans.raft().AppliedIndex() {
			last--
		}
		return s.cache.DeleteRange(first, last)
	}
	s.retry(func() error { return s.cache.DeleteRange(first, last) })
	s.wasCut.Store(true)
	return nil
}

// GetLog reads an entry. After a snapshot has replaced the log, it may return a placeholder.
//
// Raft discards its log when it installs a snapshot, but still remembers the old last index. If
// that index is beyond the snapshot, raft tries to compare the leader's new entries with the
// discarded ones. If it could not read them, it would reject the new entries forever. The
// placeholders have term 0, so they never match a real entry. Raft therefore deletes them and
// continues.
func (s *logStore) GetLog(index uint64, entry *raft.Log) (err error) {
	s.retry(func() error {
		if err = s.cache.GetLog(index, entry); errors.Is(err, raft.ErrLogNotFound) {
			return nil
		}
		return err
	})
	if err != nil && s.isEmpty() && index > s.trans.raft().AppliedIndex() {
		*entry = raft.Log{Index: index}
		return nil
	}
	return err
}

func (s *logStore) isEmpty() bool {
	last, err := s.cache.LastIndex()
	return err == nil && last == 0
}

// retry repeats an operation until it succeeds. If the transport closes first, retry terminates the
// calling raft goroutine, because raft must not see the error.
func (s *logStore) retry(operation func() error) {
	if operation() == nil {
		return
	}
	s.retryCount.Add(1)
	defer s.retryCount.Add(-1)
	for s.trans.pause(diskRetryPause) {
		if operation() == nil {
			return
		}
	}
	runtime.Goexit()
}

// hangs reports whether the disk is hung: a write has taken longer than HangTime for each of its
// syncs, or a failed operation is being retried.
func (s *logStore) hangs() bool { return s.retryCount.Load() > 0 || s.trans.writes.isOverdue() }

// isFailing reports whether the disk is hung, or the last append failed within the given period.
func (s *logStore) isFailing(period time.Duration) bool {
	failed := s.failedAt.Load()
	if s.hangs() {
		return true
	}
	return failed != nil && time.Since(*failed) <= period
}
