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

// maxInstalledBytes is the maximum size of a snapshot from the leader. While one is being received,
// free space is checked every spaceStep bytes.
const (
	maxInstalledBytes = 16 << 30
	spaceStep         = 1 << 20
)

// snapshotSink is a snapshot that is being written. It is treated as coming from the leader unless
// StateSnapshot.Persist marks it as local.
type snapshotSink struct {
	raft.SnapshotSink
	store    *SnapshotStore
	snapshot installedSnapshot
	local    bool // the snapshot is of this host's own state

	unsynced int // bytes written since the last sync; local snapshots only

	// The remaining fields are used only for snapshots from the leader.
	size        int64
	checkedSize int64 // size when free space was last checked
	// verifier feeds the goroutine that validates the snapshot. It is nil until the first write.
	verifier     *io.PipeWriter
	verification chan error // receives the verifier's result; capacity 1
	// level is the format level of the state in the snapshot. The goroutine that validates the
	// snapshot sets it, so it may be read only after that goroutine has reported success.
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

// syncStep is how many bytes of a local snapshot are written between syncs. raft itself syncs only
// at the end. For a large snapshot, that single sync would stall log appends, and thus all lock
// requests, for a second or more.
const syncStep = 1 << 20

// sync flushes the data written so far to disk.
func (s *snapshotSink) sync() error {
	if err := s.store.fault.check(Operation{Kind: OpFlush}); err != nil {
		return err
	}
	h, err := os.Open(filepath.Join(s.store.dir, s.ID()+tmpSuffix, snapState))
	if err != nil {
		return err
	}
	defer h.Close()
	return unix.Fdatasync(int(h.Fd()))
}

// verify passes data from the leader to the verifier, after checking the size limit and free space.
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

// startVerifier starts the goroutine that validates the snapshot by decoding it, unless it is
// already running.
func (s *snapshotSink) startVerifier() {
	if s.verifier != nil {
		return
	}
	from, to := io.Pipe()
	s.verifier, s.verification = to, make(chan error, 1)
	go func() {
		got, err := state.ReadSnapshot(from)
		if err == nil && got.View().Index() > s.snapshot.Index {
			err = fmt.Errorf("it has index %d, want %d", got.View().Index(), s.snapshot.Index)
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

// awaitVerifier waits for the verifier's result. It may be called only once.
func (s *snapshotSink) awaitVerifier() error { return <-s.verification }

// Close moves the snapshot into place. A snapshot from the leader is rejected unless it is complete
// and valid.
func (s *snapshotSink) Close() error {
	if err := s.prepare(); err != nil {
		_ = s.SnapshotSink.Cancel() // keep the original error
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

// prepare runs before a complete snapshot is moved into place, and makes the snapshot's file names
// durable. If the snapshot comes from the leader, prepare first verifies it and records that it is
// being installed.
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
	// raft syncs the files, but not their directory entries.
	return atomicfile.SyncDir(filepath.Join(s.store.dir, s.ID()+tmpSuffix))
}

// Cancel discards the partially written snapshot.
func (s *snapshotSink) Cancel() error {
	if s.verifier != nil {
		s.verifier.CloseWithError(io.ErrUnexpectedEOF)
		_ = s.awaitVerifier() // the result is irrelevant
	}
	err := s.SnapshotSink.Cancel()
	s.removeUnfinished()
	if !s.local && s.store.disconnect != nil {
		s.store.disconnect("the snapshot was rejected") // otherwise raft would read the rest of the snapshot
	}
	return err
}

// removeUnfinished removes the files that raft leaves behind when it fails to finish a snapshot.
func (s *snapshotSink) removeUnfinished() {
	// If this fails, the next start removes them.
	_ = os.RemoveAll(filepath.Join(s.store.dir, s.ID()+tmpSuffix))
}

// StateSnapshot implements raft.FSMSnapshot. It writes an immutable view of the state, so later
// entries can be applied concurrently.
type StateSnapshot struct{ View *state.View }

var _ raft.FSMSnapshot = StateSnapshot{}

// Persist writes the view to the sink. It leaves the sink open, because raft closes or cancels it
// afterwards.
func (s StateSnapshot) Persist(sink raft.SnapshotSink) error {
	if to, is := sink.(*snapshotSink); is {
		to.local = true
	}
	if _, err := s.View.WriteTo(sink); err != nil {
		return fmt.Errorf("write a snapshot: %w", err)
	}
	return nil
}

// Release does nothing, because views are garbage collected.
func (StateSnapshot) Release() {}
