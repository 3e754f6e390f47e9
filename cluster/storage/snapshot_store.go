package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// SnapshotStore is raft's store of snapshots, on disk.
//
// A snapshot from the leader (raft calls this installing) replaces the present snapshot and the
// log. raft has no checksum for its way through the network. So the store reads such a snapshot as
// a state, to its end, before it touches anything.
type SnapshotStore struct {
	*raft.FileSnapshotStore
	dir      string
	outgoing outgoingSnapshots

	// called just before a snapshot from the leader takes its place
	beforeInstall func(by installedSnapshot, level uint32) error
	// returns an error if there is no space for more of one
	checkSpace func() error
	// called when a newer version of lockfs wrote one
	onNewerVersion func(error)
	// called when a snapshot cannot be opened; may be nil
	onUnreadable func()
	fault        Fault
	disconnect   func(reason string) // see Options.Disconnect; may be nil
}

var _ raft.SnapshotStore = (*SnapshotStore)(nil)

func openSnapshotStore(dir string, log hclog.Logger) (*SnapshotStore, error) {
	s, err := raft.NewFileSnapshotStoreWithLogger(dir, retainSnapshots, log)
	return &SnapshotStore{FileSnapshotStore: s, dir: filepath.Join(dir, snapsName)}, err
}

// Create begins a snapshot.
func (s *SnapshotStore) Create(version raft.SnapshotVersion, index, term uint64, members raft.Configuration, membersIndex uint64,
	trans raft.Transport) (raft.SnapshotSink, error) {
	to, err := s.FileSnapshotStore.Create(version, index, term, members, membersIndex, trans)
	if err != nil {
		left, _ := filepath.Glob(filepath.Join(s.dir, fmt.Sprintf("%d-%d-*%s", term, index, tmpSuffix)))
		for _, path := range left {
			_ = os.RemoveAll(path) // the next start removes it otherwise
		}
		return nil, err
	}
	return &snapshotSink{SnapshotSink: to, store: s, snapshot: installedSnapshot{index, term}}, nil
}

// freeStep is how much of a replaced snapshot is freed at once. Freeing a large file at once would
// delay the log, and so every request for a lock, by some tenths of a second.
const freeStep = 4 << 20

// openReplaced opens the present snapshots before another one replaces them. The returned function
// must be called after the replacement. It frees the snapshots that were removed since, step by
// step. A snapshot that is being sent is freed when its last reader closes it, all at once.
func (s *SnapshotStore) openReplaced() (free func()) {
	var files []*os.File
	names, _ := listSnapshots(s.dir) // without them raft frees them all at once
	for _, n := range names {
		if h, err := os.OpenFile(filepath.Join(s.dir, n.name, snapState), os.O_RDWR, 0); err == nil {
			files = append(files, h)
		}
	}
	return func() {
		for _, h := range files {
			if s.outgoing.isEmpty() { // no reader can begin either, as the files have no names
				freeUnlinked(h)
			}
			h.Close()
		}
	}
}

// freeUnlinked frees a file step by step if it was removed. It leaves any other file alone.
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
