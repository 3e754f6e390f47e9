package raftadapter

import (
	"errors"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// logStore is the log as raft gets it. raft copes with an append of commands that fails: a leader
// steps down, and a follower refuses. It does not cope with these failures:
//
//   - A leader uses a new configuration although its append failed. It may later lead a majority
//     that the other hosts do not know of.
//   - A follower forgets that it has cut its log if the cut, or the append after it, fails. It then
//     refuses all entries for good.
//   - A follower keeps its old log after a snapshot if it cannot find or drop the entries. No later
//     entry then fits.
//   - raft panics if it cannot read a committed entry.
//
// So raft never sees them. The operation is repeated until it succeeds, and the disk counts as
// hanging meanwhile.
type logStore struct {
	cache *raft.LogCache
	trans *Transport

	wasCut      atomic.Bool               // the end of the log was dropped since the last append
	appendStart atomic.Pointer[time.Time] // of the append or vote being stored; nil: there is none
	failedAt    atomic.Pointer[time.Time] // of the last append, if that has failed
	retryCount  atomic.Int32              // operations that are being repeated
	lastCommand atomic.Pointer[entryID]   // see Raft.LastCommand
}

var (
	_ raft.LogStore          = (*logStore)(nil)
	_ raft.MonotonicLogStore = (*logStore)(nil)
)

// diskRetryPause is the time between two attempts of an operation.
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

// StoreLogs is called by raft's main goroutine.
func (s *logStore) StoreLogs(entries []*raft.Log) error {
	defer s.timeWrite()()
	s.trans.contactBeforeVotes.Store(nil) // there is a leader, which may be this host
	if s.trans.offerEarly(entries) {
		// the senders run first, on this thread; else they would wait until another thread has
		// woken up
		runtime.Gosched()
	}
	store := func() error {
		err := s.cache.StoreLogs(entries)
		if err == nil {
			s.failedAt.Store(nil)
			s.noteLastCommand(entries)
		} else {
			s.failedAt.Store(new(time.Now()))
		}
		return err
	}
	if s.wasCut.Swap(false) || slices.ContainsFunc(entries, isConfiguration) && s.trans.raft().State() == raft.Leader {
		s.retry(store)
		return nil
	}
	return store()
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

// DeleteRange drops entries at the start or at the end of the log.
func (s *logStore) DeleteRange(first, last uint64) error {
	if end, err := s.cache.LastIndex(); err == nil && last < end {
		return s.cache.DeleteRange(first, last)
	}
	s.retry(func() error { return s.cache.DeleteRange(first, last) })
	s.wasCut.Store(true)
	return nil
}

// GetLog reads an entry.
//
// After raft has dropped its log for a snapshot, it still takes the old last entry for the end of
// the log. If that entry comes after the snapshot, raft asks for the old entries when the leader
// sends others in their place. Without an answer it would refuse the new entries for good. So
// GetLog answers with entries of a term that no leader has. raft then drops them and continues.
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

// retry repeats an operation until it succeeds. If the transport is closed before, it ends the
// calling goroutine of raft.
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

// timedVotes makes a term or vote that cannot be stored count as a hanging disk. raft's main
// goroutine waits for it, so this host stores no entries meanwhile and must keep no leader in office.
type timedVotes struct {
	raft.StableStore
	log *logStore
}

func (v timedVotes) Set(key, value []byte) error {
	defer v.log.timeWrite()()
	return v.StableStore.Set(key, value)
}

func (v timedVotes) SetUint64(key []byte, value uint64) error {
	defer v.log.timeWrite()()
	return v.StableStore.SetUint64(key, value)
}

// timeWrite records the start of a write by raft's main goroutine, until done is called.
func (s *logStore) timeWrite() (done func()) {
	s.appendStart.Store(new(time.Now()))
	return func() { s.appendStart.Store(nil) }
}

// hangs reports whether the disk keeps this host from leading.
func (s *logStore) hangs() bool {
	start := s.appendStart.Load()
	return s.retryCount.Load() > 0 || start != nil && time.Since(*start) > s.trans.config.HangTime
}

// isFailing reports whether the disk hangs, or the last append has failed at most so long ago.
func (s *logStore) isFailing(period time.Duration) bool {
	failed := s.failedAt.Load()
	return s.hangs() || failed != nil && time.Since(*failed) <= period
}
