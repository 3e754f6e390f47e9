package cluster

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// The saved helper starts a host and locks two files, only one of which is in use by a process. It
// returns a backup snapshot, along with the host's state and identity.
func saved(t testing.TB) ([]byte, *state.View, storage.Identity) {
	t.Helper()
	n, h := start(t, testConfig(t, filepath.Join(t.TempDir(), "data")))
	s := session(t, n, h, 1)
	must(t, propose(n, makeFile(s, 1, "a"), makeFile(s, 2, "b")))
	a, idle := h.now().Lookup(state.Root, "a").Ino, h.now().Lookup(state.Root, "b").Ino
	must(t, propose(n, setValue(s, 3, a, bytes.Repeat([]byte("v"), 100_000))))
	must(t, propose(n, &statepb.Command{Session: s, Seq: 4, TimeUnixNs: 1, Op: &statepb.Command_Acquire{
		Acquire: &statepb.Acquire{Steps: []*statepb.Step{{Ino: a, Want: uint32(queue.EX)}, {Ino: idle, Want: uint32(queue.EX)}}},
	}}))
	must(t, propose(n, &statepb.Command{Session: s, Seq: 5, TimeUnixNs: 1, Op: &statepb.Command_Report{Report: &statepb.Report{
		Set: []*statepb.Reported{{Ino: a, Id: 1, Kind: uint32(state.ReportHeld), Mode: uint32(queue.EX), Pid: 7, Tgid: 7, Comm: []byte("job")}},
	}}}))
	var b bytes.Buffer
	must(t, n.SaveSnapshot(&b))
	view, id := h.now(), n.Identity()
	stop(t, n)
	return b.Bytes(), view, id
}

func TestSaveAndRestore(t *testing.T) {
	b, was, id := saved(t)
	info, err := storage.VerifySnapshot(bytes.NewReader(b))
	must(t, err)
	nodes, _ := was.Counts()
	if info.Cluster != id.Cluster || info.Host != "alpha" || info.Index != was.Index() || info.Created.IsZero() || info.Nodes != nodes {
		t.Errorf("snapshot info = %+v, want cluster %s, host alpha, index %d, %d nodes and a creation time", info, id.Cluster, was.Index(), nodes)
	}

	dir := filepath.Join(t.TempDir(), "new", "data")
	must(t, storage.Restore(dir, bytes.NewReader(b), storage.RestoreOptions{Name: "beta"}))
	c := testConfig(t, dir)
	c.Name = ""
	n, h := start(t, c)
	if got := n.Identity(); got.Cluster == id.Cluster || got.Host == id.Host || got.Name != "beta" || !got.Founded {
		t.Errorf("restored identity = %+v, want a founded host beta with other IDs than %+v", got, id)
	}

	v := h.now()
	a := v.Lookup(state.Root, "a")
	if a == nil || v.Lookup(state.Root, "b") == nil || len(a.Value) != 100_000 {
		t.Fatal("the files are not there")
	}
	if !a.Invalid {
		t.Error("a value whose lock ended with the old cluster is valid")
	}
	if v.Lookup(state.Root, "b").Invalid {
		t.Error("a value that no process had locked is invalid")
	}
	for s := range v.Sessions() {
		t.Errorf("a session survived the restore: %+v", s)
	}

	s := session(t, n, h, 2)
	must(t, propose(n, makeFile(s, 1, "c")))
	stop(t, n)
	n, h = start(t, c) // changes made after the restore must survive a restart
	h.await(t, "the new file", func(v *state.View) bool { return v.Lookup(state.Root, "c") != nil })
	fixture.Eventually(t, "a snapshot, once its new address is applied", func() bool { return n.Snapshot() == nil })
	var again bytes.Buffer
	must(t, n.SaveSnapshot(&again))
	stop(t, n)
	start(t, c)
	if _, err := storage.VerifySnapshot(&again); err != nil {
		t.Error(err)
	}
}

// TestDamagedBackupIsRefused corrupts and truncates a backup at many offsets. Restore must refuse
// each variant without creating a directory.
func TestDamagedBackupIsRefused(t *testing.T) {
	b, _, _ := saved(t)
	dir := filepath.Join(t.TempDir(), "data")
	step := 37
	if effort.IsShort() {
		step = 1009
	}
	try := func(what string, at int, b []byte) {
		err := storage.Restore(dir, bytes.NewReader(b), storage.RestoreOptions{})
		if err == nil {
			t.Fatalf("%s at byte %d: Restore succeeded, want an error", what, at)
		}
		// Damage to the version field makes the file look as if a newer version wrote it.
		newer := errors.Is(err, state.ErrNewerVersion) || (at >= len("lockfsSV") && at < len("lockfsSV")+4)
		if !errors.Is(err, storage.ErrSnapshot) && !newer {
			t.Fatalf("%s at byte %d: Restore = %v, want ErrSnapshot", what, at, err)
		}
		if _, err := os.Lstat(dir); err == nil {
			t.Fatalf("%s at byte %d: a directory was made", what, at)
		}
	}

	for at := 0; at < len(b); at += step {
		try("cut off", at, b[:at])
		b[at] ^= 0x10
		try("a bit", at, b)
		b[at] ^= 0x10
	}
	try("more", len(b), append(bytes.Clone(b), 0))
	b[len("lockfsSV")] = 99
	if err := storage.Restore(dir, bytes.NewReader(b), storage.RestoreOptions{}); err == nil || !strings.Contains(err.Error(), "format 99") {
		t.Fatalf("Restore = %v, want an error that mentions format 99", err)
	}
}

func TestRestoreIsRefused(t *testing.T) {
	b, _, _ := saved(t)
	used, _ := filled(t, true)
	foreign := t.TempDir()
	must(t, os.WriteFile(filepath.Join(foreign, "thesis.tex"), nil, 0o600))
	broken := t.TempDir()
	must(t, os.Mkdir(filepath.Join(broken, logName), 0o700))
	for dir, word := range map[string]string{used: "already a host's data directory", foreign: "thesis.tex", broken: logName} {
		before := fingerprint(t, dir)
		err := storage.Restore(dir, bytes.NewReader(b), storage.RestoreOptions{})
		if err == nil || !strings.Contains(err.Error(), word) {
			t.Errorf("Restore = %v, want an error that mentions %q", err, word)
		}
		if fingerprint(t, dir) != before {
			t.Errorf("%s: the directory was changed", word)
		}
	}
}

// TestInterruptedRestoreCanBeRepeated simulates a crash at each step of a restore. Open must refuse
// the directory, and repeating the restore must work.
func TestInterruptedRestoreCanBeRepeated(t *testing.T) {
	b, _, _ := saved(t)
	whole := filepath.Join(t.TempDir(), "data")
	must(t, storage.Restore(whole, bytes.NewReader(b), storage.RestoreOptions{}))
	for name, undo := range map[string]func(dir string) error{
		"marked": func(dir string) error {
			return errors.Join(os.RemoveAll(filepath.Join(dir, logName)), os.RemoveAll(filepath.Join(dir, snapsName)),
				os.Remove(filepath.Join(dir, storeName)))
		},
		"half a snapshot": func(dir string) error {
			name := glob(t, dir, snapsName, "*")[0]
			return errors.Join(os.Rename(name, name+".tmp"), os.Remove(filepath.Join(dir, storeName)))
		},
		"half a store": func(dir string) error {
			return os.Rename(filepath.Join(dir, storeName), filepath.Join(dir, storeName+".tmp"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			copyDir(t, whole, dir)
			must(t, os.WriteFile(filepath.Join(dir, "restore.tmp"), nil, 0o600))
			must(t, undo(dir))
			refused(t, testConfig(t, dir), "interrupted", "restore the snapshot again")
			must(t, storage.Restore(dir, bytes.NewReader(b), storage.RestoreOptions{}))
			start(t, testConfig(t, dir))
		})
	}
	t.Run("only the mark is left", func(t *testing.T) {
		must(t, os.WriteFile(filepath.Join(whole, "restore.tmp"), nil, 0o600))
		n, _ := start(t, testConfig(t, whole))
		stop(t, n)
		if _, err := os.Lstat(filepath.Join(whole, "restore.tmp")); err == nil {
			t.Error("the mark is still there")
		}
	})
}

// FuzzSaved feeds arbitrary input to the backup reader.
func FuzzSaved(f *testing.F) {
	b, _, _ := saved(f)
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = storage.VerifySnapshot(bytes.NewReader(b))
	})
}
