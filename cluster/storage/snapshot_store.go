package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// SnapshotStore is raft's on-disk snapshot store.
//
// Installing a snapshot from the leader replaces both the current snapshot and the log. raft does
// not checksum snapshots in transit, so the store decodes the entire snapshot to validate it before
// replacing anything.
type SnapshotStore struct {
	*raft.FileSnapshotStore
	dir      string
	outgoing outgoingSnapshots

	// beforeInstall is called just before a snapshot from the leader is moved into place.
	beforeInstall func(by installedSnapshot, level uint32) error
	// checkSpace returns an error if the disk is too full to keep receiving a snapshot.
	checkSpace func() error
	// onNewerVersion is called if the leader's snapshot was written by a newer version of lockfs.
	onNewerVersion func(error)
	// onUnreadable, if not nil, is called when a snapshot cannot be opened.
	onUnreadable func()
	fault        Fault
	disconnect   func(reason string) // see Options.Disconnect; may be nil
}

var _ raft.SnapshotStore = (*SnapshotStore)(nil)

func openSnapshotStore(dir string, log hclog.Logger) (*SnapshotStore, error) {
	s, err := raft.NewFileSnapshotStoreWithLogger(dir, retainSnapshots, log)
	return &SnapshotStore{FileSnapshotStore: s, dir: filepath.Join(dir, snapsName)}, err
}

// Create starts writing a new snapshot.
func (s *SnapshotStore) Create(version raft.SnapshotVersion, index, term uint64, members raft.Configuration, membersIndex uint64,
	trans raft.Transport) (raft.SnapshotSink, error) {
	if err := s.fault.check(Operation{Kind: OpFlush}); err != nil { // raft syncs the metadata
		return nil, err
	}
	to, err := s.FileSnapshotStore.Create(version, index, term, members, membersIndex, trans)
	if err != nil {
		left, _ := filepath.Glob(filepath.Join(s.dir, fmt.Sprintf("%d-%d-*%s", term, index, tmpSuffix)))
		for _, path := range left {
			_ = os.RemoveAll(path) // if this fails, the next start removes it
		}
		return nil, err
	}
	return &snapshotSink{SnapshotSink: to, store: s, snapshot: installedSnapshot{index, term}}, nil
}

// freeStep is how many bytes of a replaced snapshot are freed at a time. Freeing a large file in
// one go would stall log appends, and thus all lock requests, for several tenths of a second.
const freeStep = 4 << 20

// openReplaced opens the current snapshots' files, so that they keep their disk space when a new
// snapshot replaces them. Freeing a large file in one step would stall log appends.
//
// After the replacement, the caller must call the returned function, which shrinks the files
// gradually and closes them. If a snapshot is being sent to another host, the files are closed
// without shrinking, and their space is freed when the last reader is done.
func (s *SnapshotStore) openReplaced() (free func()) {
	var files []*os.File
	names, _ := listSnapshots(s.dir) // on error, the space is just freed in one step
	for _, n := range names {
		if h, err := os.OpenFile(filepath.Join(s.dir, n.name, snapState), os.O_RDWR, 0); err == nil {
			files = append(files, h)
		}
	}
	return func() {
		for _, h := range files {
			if s.outgoing.isEmpty() { // and no new reader can open an unlinked file
				freeUnlinked(h)
			}
			h.Close()
		}
	}
}

// freeUnlinked gradually truncates a file that has been unlinked. It leaves any other file alone.
func freeUnlinked(h *os.File) {
	st, err := h.Stat()
	if err != nil || st.Sys().(*syscall.Stat_t).Nlink > 0 {
		return
	}
	for size := st.Size(); err == nil && size > 0; {
		size = max(0, size-freeStep)
		err = h.Truncate(size)
	}
}
