package storage

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/lockd/state"
)

// Names of the files in a snapshot's directory. raft.FileSnapshotStore names that directory
// TERM-INDEX-MILLISECONDS, with a .tmp suffix until the snapshot is complete.
const (
	snapMeta  = "meta.json"
	snapState = "state.bin"
)

// retainSnapshots is the number of snapshots to keep. One is enough, because an older snapshot is
// useless once the log after it has been compacted.
const retainSnapshots = 1

// Snapshot is a verified snapshot.
type Snapshot struct {
	raft.SnapshotMeta
	State *state.State // nil if it was not read, because a handed-over state already covers it
}

// snapshotName is the parsed name of a snapshot's directory.
type snapshotName struct {
	term, index, ms uint64
	name            string
}

// newestSnapshot verifies and returns the latest snapshot, or nil if there is none. A crash may
// have left older snapshots behind, but falling back to one would lose acknowledged entries. An
// unreadable latest snapshot is therefore an error.
//
// During a reload, the caller passes the previous daemon's state. If that state is at least as
// recent as the snapshot, only the snapshot's metadata is read.
func newestSnapshot(dir string, continued *state.View) (*Snapshot, error) {
	names, err := listSnapshots(dir)
	if err != nil || len(names) == 0 {
		return nil, err
	}
	newest := names[len(names)-1]
	path := filepath.Join(dir, newest.name)
	s, err := readSnapshot(path, newest, continued)
	if errors.Is(err, state.ErrNewerVersion) {
		return nil, &versionError{fmt.Sprintf("the snapshot %s cannot be read: %v", path, err)}
	}
	if err != nil {
		return nil, fmt.Errorf("the snapshot %s is damaged: %w", path, err)
	}
	return s, nil
}

// raftProbeFile is a file that raft creates and immediately removes at startup, to test its
// permissions. It is left behind if the daemon is killed in between.
const raftProbeFile = "permTest"

// listSnapshots lists the complete snapshots, oldest first.
func listSnapshots(dir string) ([]snapshotName, error) {
	list, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var names []snapshotName
	for _, e := range list {
		if strings.HasSuffix(e.Name(), tmpSuffix) || e.Name() == raftProbeFile {
			continue
		}
		n := snapshotName{name: e.Name()}
		if k, err := fmt.Sscanf(e.Name(), "%d-%d-%d", &n.term, &n.index, &n.ms); k != 3 || err != nil || !e.IsDir() {
			return nil, fmt.Errorf("%s is not a snapshot; move it away", filepath.Join(dir, e.Name()))
		}
		names = append(names, n)
	}
	slices.SortFunc(names, func(a, b snapshotName) int {
		return slices.Compare([]uint64{a.term, a.index, a.ms}, []uint64{b.term, b.index, b.ms})
	})
	return names, nil
}

func readSnapshot(path string, name snapshotName, continued *state.View) (*Snapshot, error) {
	b, err := os.ReadFile(filepath.Join(path, snapMeta))
	if err != nil {
		return nil, err
	}
	var meta struct {
		raft.SnapshotMeta
		CRC []byte
	}
	if err := json.Unmarshal(b, &meta); err != nil {
		return nil, fmt.Errorf("%s: %w", snapMeta, err)
	}

	if meta.Term != name.term || meta.Index != name.index || meta.ID != name.name {
		return nil, fmt.Errorf("%s belongs to another snapshot: it has term %d, index %d", snapMeta, meta.Term, meta.Index)
	}
	if meta.Version != raft.SnapshotVersionMax {
		return nil, fmt.Errorf("%s is of version %d, which this program does not know", snapMeta, meta.Version)
	}

	if continued != nil && continued.Index() >= meta.Index {
		return &Snapshot{SnapshotMeta: meta.SnapshotMeta}, nil
	}

	h, err := os.Open(filepath.Join(path, snapState))
	if err != nil {
		return nil, err
	}
	defer h.Close()
	sum := crc64.New(crc64.MakeTable(crc64.ECMA))
	n, err := io.Copy(sum, h)
	if err != nil {
		return nil, err
	}
	if n != meta.Size {
		return nil, fmt.Errorf("%s has %d bytes and should have %d", snapState, n, meta.Size)
	}
	if !bytes.Equal(sum.Sum(nil), meta.CRC) {
		return nil, fmt.Errorf("the checksum of %s does not match", snapState)
	}

	if _, err := h.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	s, err := state.ReadSnapshot(h)
	if err != nil {
		return nil, err
	}
	if applied := s.View().Index(); applied > meta.Index {
		return nil, fmt.Errorf("%s has index %d, but %s says %d", snapState, applied, snapMeta, meta.Index)
	}
	return &Snapshot{meta.SnapshotMeta, s}, nil
}

// clearSnapshots cleans up the unfinished and outdated snapshots that a crash can leave behind. It
// removes everything in dir except the named snapshot.
func clearSnapshots(dir, keep string) error {
	list, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range list {
		if e.Name() != keep {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
