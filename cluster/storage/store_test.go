package storage

import (
	"bytes"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/tests/support/effort"
)

// openTestDirectory creates and opens a data directory whose log has several segments. It also
// returns a function that closes the directory.
func openTestDirectory(t testing.TB) (d *Directory, release func()) {
	t.Helper()
	l, err := Lock(filepath.Join(t.TempDir(), "data"), LockOptions{})
	must(t, err)
	id := NewIdentity("alpha")
	id.Cluster, id.Founded = NewID(), true
	must(t, l.Create(id))
	d = openLocked(t, l)
	must(t, d.Store.SetUint64([]byte(keyCurrentTerm), 1))
	for i := range uint64(100) {
		must(t, d.Log.StoreLogs(entries(i+1, 1, 3000, 'a')))
	}
	release = func() { must(t, d.Close()) }
	return d, release
}

func openLocked(t testing.TB, l *LockedDirectory) *Directory {
	t.Helper()
	limits := DefaultLimits
	limits.SegmentBytes = 64 << 10
	d, err := Open(l, Options{
		Limits: limits, Logger: slog.New(slog.DiscardHandler), LibraryLogger: func(string) hclog.Logger { return hclog.NewNullLogger() },
	})
	must(t, err)
	return d
}

// lastByte returns the index of the last nonzero byte in b.
func lastByte(b []byte) int { return len(bytes.TrimRight(b, "\x00")) - 1 }

// TestStoreBits flips random bits in lockfs.db. Verify must reject the file, unless the bit is in
// an unused part of it.
func TestStoreBits(t *testing.T) {
	d, release := openTestDirectory(t)
	must(t, d.SavePeers([]string{"192.0.2.1:7421"}))
	must(t, d.SaveMounts([]byte(`{"boot_id":"b","mounts":[{"path":"/a","id":1,"dev":0,"others":false}]}`)))
	must(t, d.NewVoteStore("h", nil, nil).SetUint64([]byte(keyVoteTerm), 1))
	must(t, d.Store.putVote(1, []byte("h"), false))
	must(t, d.MarkStopped())
	release()

	dir := d.Path
	good, err := Verify(dir)
	must(t, err)
	path := filepath.Join(dir, storeName)
	b, err := os.ReadFile(path)
	must(t, err)
	used := lastByte(b) + 1
	rnd := rand.New(rand.NewPCG(5, 6))
	flips := 800
	if effort.IsShort() {
		flips = 100
	}

	for range flips {
		at, bit := rnd.IntN(used), byte(1)<<rnd.IntN(8)
		b[at] ^= bit
		must(t, os.WriteFile(path, b, 0o600))
		if got, err := Verify(dir); err == nil && (got.Identity != good.Identity || got.Last != good.Last || len(got.values) != len(good.values)) {
			t.Fatalf("flipping byte %d, bit %#x went unnoticed: Verify = %+v, want %+v", at, bit, got, good)
		}
		b[at] ^= bit
	}

	must(t, os.WriteFile(path, b, 0o600))
	l, err := Lock(dir, LockOptions{})
	must(t, err)
	d = openLocked(t, l)
	var last raft.Log
	must(t, d.Log.GetLog(good.Last, &last))
	must(t, d.Close())
}

// FuzzPages feeds arbitrary bytes to checkPages.
func FuzzPages(f *testing.F) {
	dir := f.TempDir()
	must(f, createStore(dir, Identity{Format: 1, Cluster: "c", Host: "h"}, nil))
	b, err := os.ReadFile(filepath.Join(dir, storeName))
	must(f, err)
	f.Add(b[:lastByte(b)+4096])
	f.Fuzz(func(t *testing.T, b []byte) {
		_ = checkPages(b, func(string, []byte, []byte) error { return nil })
	})
}
