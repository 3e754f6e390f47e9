package cluster

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// TestSaveLogEnd backs up the data directory of a stopped host whose log has many segments. The
// backup must match the host's last state, and the directory must not change. The test checks this
// both before and after the host has taken a snapshot.
func TestSaveLogEnd(t *testing.T) {
	c := testConfig(t, filepath.Join(t.TempDir(), "data"))
	c.limits = smallLog
	n, h := start(t, c)
	s := session(t, n, h, 1)
	seq, files := uint64(0), 0
	write := func() {
		t.Helper()
		for i := range 40 {
			files++
			name := fmt.Sprint("f", files)
			must(t, propose(n, makeFile(s, seq+1, name)))
			must(t, propose(n, setValue(s, seq+2, h.now().Lookup(state.Root, name).Ino, bytes.Repeat([]byte{byte(i)}, 4<<10))))
			seq += 2
		}
	}

	check := func() {
		t.Helper()
		was := h.now()
		stop(t, n)
		before := fileSums(t, c.Dir)
		var b bytes.Buffer
		must(t, storage.SaveLogEnd(&b, c.Dir))
		if after := fileSums(t, c.Dir); before != after {
			t.Errorf("the directory was\n%sand is\n%s", before, after)
		}
		info, err := storage.VerifySnapshot(bytes.NewReader(b.Bytes()))
		must(t, err)
		nodes, size := was.Counts()
		if info.Index != was.Index() || info.Nodes != nodes || info.Bytes != size || info.LogEnd == nil || info.LogEnd.Index < info.Index {
			t.Errorf("saved %+v, log end %+v; the host had entry %d, %d nodes, %d bytes", info, info.LogEnd, was.Index(), nodes, size)
		}
		dir := filepath.Join(t.TempDir(), "restored")
		must(t, storage.Restore(dir, bytes.NewReader(b.Bytes()), storage.RestoreOptions{Name: "beta"}))
	}

	write()
	check()
	n, h = start(t, c)
	s, seq = session(t, n, h, 2), 0
	write()
	must(t, n.Snapshot())
	write()
	check()
}

// fileSums returns the names, sizes and contents of all files below a directory, as text.
func fileSums(t *testing.T, dir string) string {
	t.Helper()
	var all bytes.Buffer
	must(t, filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		fmt.Fprintf(&all, "%s %d %x\n", path, len(b), sha256.Sum256(b))
		return err
	}))
	return all.String()
}
