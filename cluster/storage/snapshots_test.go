package storage

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/lockd/state"
)

// TestReplacedSnapshot checks that a snapshot is freed once it has been replaced and no reader has
// it open, and not before.
func TestReplacedSnapshot(t *testing.T) {
	store, err := openSnapshotStore(t.TempDir(), hclog.NewNullLogger())
	must(t, err)
	content := bytes.Repeat([]byte("snapshot"), 3*freeStep/16)
	write := func(index uint64) (id string, file *os.File) {
		sink, err := store.Create(raft.SnapshotVersionMax, index, 1, raft.Configuration{}, 1, nil)
		must(t, err)
		sink.(*snapshotSink).local = true
		_, err = sink.Write(content)
		must(t, err)
		must(t, sink.Close())
		file, err = os.Open(filepath.Join(store.dir, sink.ID(), snapState))
		must(t, err)
		t.Cleanup(func() { file.Close() })
		return sink.ID(), file
	}
	size := func(f *os.File) int64 {
		st, err := f.Stat()
		must(t, err)
		return st.Size()
	}

	first, file := write(1)
	store.openReplaced()() // nothing replaces the snapshot
	if size(file) != int64(len(content)) {
		t.Fatal("the only snapshot was truncated although nothing replaced it")
	}

	_, reader, err := store.Open(first)
	must(t, err)
	_, next := write(2)
	if got, err := io.ReadAll(reader); err != nil || !bytes.Equal(got, content) {
		t.Errorf("the reader of a replaced snapshot got %d bytes and error %v, want all of it", len(got), err)
	}
	must(t, reader.Close())

	_, last := write(3)
	if size(next) != 0 || size(last) != int64(len(content)) {
		t.Errorf("the replaced snapshot has %d bytes and the latest %d, want 0 and the full size", size(next), size(last))
	}
}

// TestSinkBounds checks that a snapshot that is too large is rejected before the disk fills up, and
// leaves no files behind.
func TestSinkBounds(t *testing.T) {
	d, release := openTestDirectory(t)
	defer release()
	begin := func() *snapshotSink {
		sink, err := d.Snapshots.Create(1, 1000, 1, raft.Configuration{}, 1, nil)
		must(t, err)
		return sink.(*snapshotSink)
	}

	d.Snapshots.checkSpace = func() error { return ErrNoSpace }
	sink := begin()
	if _, err := sink.Write(make([]byte, spaceStep)); !errors.Is(err, ErrNoSpace) {
		t.Errorf("Write on a full disk = %v, want ErrNoSpace", err)
	}
	must(t, sink.Cancel())

	d.Snapshots.checkSpace = d.checkSpaceToInstall
	sink = begin()
	sink.size = maxInstalledBytes
	if _, err := sink.Write(make([]byte, 1)); err == nil || !strings.Contains(err.Error(), "more than") {
		t.Errorf("Write beyond maxInstalledBytes = %v, want a size error", err)
	}
	must(t, sink.Cancel())
	if left, _ := os.ReadDir(filepath.Join(d.Path, snapsName)); len(left) > 0 {
		t.Errorf("files left behind by canceled snapshots: %v", left)
	}
}

func TestSnapshotWithWrongIndexIsRefused(t *testing.T) {
	d, release := openTestDirectory(t)
	defer release()
	s := state.New()
	_, err := s.Apply(1001, state.EncodeEntry(nil))
	must(t, err)
	sink, err := d.Snapshots.Create(1, 1000, 1, raft.Configuration{}, 1, nil)
	must(t, err)
	_, _ = s.View().WriteTo(sink) // Close returns the same error
	if err := sink.Close(); err == nil || !strings.Contains(err.Error(), "want 1000") {
		t.Errorf("Close = %v, want an index mismatch", err)
	}
	if left, _ := os.ReadDir(filepath.Join(d.Path, snapsName)); len(left) > 0 {
		t.Errorf("files left behind by a rejected snapshot: %v", left)
	}
}

// TestUnknownSnapshotIsRefused checks that a snapshot written by a newer version is refused with
// the right error.
func TestUnknownSnapshotIsRefused(t *testing.T) {
	var b bytes.Buffer
	_, err := state.New().View().WriteTo(&b)
	must(t, err)
	newer := b.Bytes()
	newer[8]++ // the version that follows the magic

	dir := t.TempDir()
	store, err := raft.NewFileSnapshotStore(dir, 1, io.Discard)
	must(t, err)
	sink, err := store.Create(raft.SnapshotVersionMax, 1, 1, raft.Configuration{}, 1, nil)
	must(t, err)
	_, err = sink.Write(newer)
	must(t, err)
	must(t, sink.Close())

	_, err = newestSnapshot(filepath.Join(dir, "snapshots"), nil)
	if v := (*versionError)(nil); !errors.As(err, &v) || !strings.Contains(v.text, "install the version") {
		t.Errorf("newestSnapshot = %v, want a versionError", err)
	}
}
