package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/atomicfile"
	"github.com/lockfs/lockfs/lockd/state"
)

// The most bytes that a snapshot from the leader may have, and the step in which the free space is
// checked.
const (
	maxInstalledBytes = 16 << 30
	spaceStep         = 1 << 20
)

// snapshotSink is a snapshot that is being written. It comes from the leader, unless
// StateSnapshot.Persist marks it as local.
type snapshotSink struct {
	raft.SnapshotSink
	store    *SnapshotStore
	snapshot installedSnapshot
	local    bool // this host writes its own state

	unsynced int // for a local one: bytes that may not be on disk

	// For one from the leader:
	size        int64
	checkedSize int64 // size at the last check of the free space
	// leads to the goroutine that verifies the bytes; nil before the first byte
	verifier     *io.PipeWriter
	verification chan error // capacity 1: the result
	// format level of the state; set before verification gets the result
	level uint32
}

func (s *snapshotSink) Write(b []byte) (int, error) {
	if !s.local {
		if err := s.verify(b); err != nil {
			return 0, err
		}
	}
	n, err := s.SnapshotSink.Write(b)
	s.unsynced += n
	if err == nil && s.local && s.unsynced >= syncStep {
		s.unsynced = 0
		err = s.sync()
	}
	return n, err
}

// syncStep is the number of bytes after which a local snapshot is synced. raft syncs only at the
// end: for a large snapshot this would delay the log, and so every request for a lock, by a second
// and more.
const syncStep = 1 << 20

// sync syncs what the file has so far.
func (s *snapshotSink) sync() error {
	h, err := os.Open(filepath.Join(s.store.dir, s.ID()+tmpSuffix, snapState))
	if err != nil {
		return err
	}
	defer h.Close()
	return unix.Fdatasync(int(h.Fd()))
}

// verify passes bytes from the leader to the verifier, within the bounds of size and free space.
func (s *snapshotSink) verify(b []byte) error {
	s.size += int64(len(b))
	if s.size > maxInstalledBytes {
		return fmt.Errorf("the leader's snapshot has more than %d bytes", maxInstalledBytes)
	}
	if s.size-s.checkedSize >= spaceStep {
		if err := s.store.checkSpace(); err != nil {
			return err
		}
		s.checkedSize = s.size
	}
	s.startVerifier()
	_, err := s.verifier.Write(b)
	return err
}

// startVerifier starts the goroutine that reads the snapshot as a state, unless it was started.
func (s *snapshotSink) startVerifier() {
	if s.verifier != nil {
		return
	}
	from, to := io.Pipe()
	s.verifier, s.verification = to, make(chan error, 1)
	go func() {
		got, err := state.ReadSnapshot(from)
		if err == nil && got.View().Index() > s.snapshot.Index {
			err = fmt.Errorf("it is of entry %d and should be of entry %d", got.View().Index(), s.snapshot.Index)
		}
		if err != nil {
			err = fmt.Errorf("the leader's snapshot is refused: %w", err)
		} else {
			s.level = got.View().Level()
		}
		from.CloseWithError(err)
		s.verification <- err
	}()
}

// awaitVerifier returns the result of the verifier. It is called once.
func (s *snapshotSink) awaitVerifier() error { return <-s.verification }

// Close puts the snapshot in its place. One from the leader must be complete and valid.
func (s *snapshotSink) Close() error {
	if err := s.prepare(); err != nil {
		_ = s.SnapshotSink.Cancel() // err is the reason
		s.removeUnfinished()
		return err
	}
	free := s.store.openReplaced()
	defer free()
	err := s.SnapshotSink.Close()
	if err != nil {
		s.removeUnfinished()
	}
	return err
}

// prepare does what must be done before a complete snapshot takes its place.
func (s *snapshotSink) prepare() error {
	if !s.local {
		s.startVerifier()
		s.verifier.Close()
		err := s.awaitVerifier()
		if errors.Is(err, state.ErrNewerVersion) {
			s.store.onNewerVersion(err)
		}
		if err == nil {
			err = s.store.beforeInstall(s.snapshot, s.level)
		}
		if err != nil {
			return err
		}
	}
	if err := s.store.fault.check(Operation{Kind: OpSnapshot}); err != nil {
		return err
	}
	// raft syncs the files, but not their names
	return atomicfile.SyncDir(filepath.Join(s.store.dir, s.ID()+tmpSuffix))
}

// Cancel drops what was written.
func (s *snapshotSink) Cancel() error {
	if s.verifier != nil {
		s.verifier.CloseWithError(io.ErrUnexpectedEOF)
		_ = s.awaitVerifier() // it is io.ErrUnexpectedEOF
	}
	err := s.SnapshotSink.Cancel()
	s.removeUnfinished()
	if !s.local && s.store.disconnect != nil {
		s.store.disconnect("it is not taken") // else raft would read the whole rest
	}
	return err
}

// removeUnfinished removes the files that raft leaves when it cannot write the end.
func (s *snapshotSink) removeUnfinished() {
	// the next start removes them otherwise
	_ = os.RemoveAll(filepath.Join(s.store.dir, s.ID()+tmpSuffix))
}

// StateSnapshot writes a view of the state while later entries are applied. raft calls this an
// FSMSnapshot.
type StateSnapshot struct{ View *state.View }

var _ raft.FSMSnapshot = StateSnapshot{}

// Persist writes the view. raft closes the sink afterwards, or cancels it.
func (s StateSnapshot) Persist(sink raft.SnapshotSink) error {
	if to, is := sink.(*snapshotSink); is {
		to.local = true
	}
	if _, err := s.View.WriteTo(sink); err != nil {
		return fmt.Errorf("write a snapshot: %w", err)
	}
	return nil
}

// Release does nothing: a view is garbage collected.
func (StateSnapshot) Release() {}
