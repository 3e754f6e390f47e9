package storage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

// TestMemoryModel applies random operations to an in-memory log and to a slice, and checks that
// they agree. It also moves the log to disk, with failures at any step, and restarts at random. A
// restart loses an in-memory log, but not one on disk.
func TestMemoryModel(t *testing.T) {
	property.Check(t, func(r *rapid.T) {
		dir, err := os.MkdirTemp(t.TempDir(), "")
		must(r, err)
		defer os.RemoveAll(dir)
		j := newTestLog(r, dir)
		bounds := func() *memoryLog {
			return &memoryLog{maxEntries: func() int { return 1 << 20 }, maxBytes: func() int64 { return 1 << 40 }}
		}
		must(r, j.store.putJSON(bucketLog, keyLogLocation, logLocation{Memory: true}))
		j.useMemory(bounds())
		var model []*raft.Log
		first := rapid.Uint64Range(1, 1000).Draw(r, "first")
		inMemory := true

		r.Repeat(map[string]func(*rapid.T){
			"append": func(r *rapid.T) {
				n, size := rapid.IntRange(1, 300).Draw(r, "n"), rapid.SampledFrom([]int{1, 100, 3000}).Draw(r, "size")
				logs := entries(first+uint64(len(model)), n, size, rapid.Byte().Draw(r, "tag"))
				must(r, j.StoreLogs(logs))
				model = append(model, logs...)
			},
			"gap": func(r *rapid.T) {
				if len(model) == 0 {
					r.Skip()
				}
				if j.StoreLogs(entries(first+uint64(len(model))+1, 1, 1, 'x')) == nil {
					r.Fatal("StoreLogs accepted an entry after a gap")
				}
			},
			"compact": func(r *rapid.T) {
				if len(model) == 0 {
					r.Skip()
				}
				n := rapid.IntRange(1, len(model)).Draw(r, "n")
				must(r, j.DeleteRange(first, first+uint64(n)-1))
				model, first = model[n:], first+uint64(n)
			},
			"cut": func(r *rapid.T) {
				if len(model) < 2 {
					r.Skip()
				}
				n := rapid.IntRange(1, len(model)-1).Draw(r, "n")
				last := first + uint64(len(model)) - 1
				must(r, j.DeleteRange(last-uint64(n)+1, last))
				model = model[:len(model)-n]
			},
			"to disk": func(r *rapid.T) {
				op := rapid.SampledFrom([]string{"", "write", "sync", "allocate", "commit"}).Draw(r, "fails")
				if op != "" {
					j.fails.Store(op, error(unix.EIO))
				}
				err := j.toDisk(func() error {
					if op == "commit" {
						return unix.EIO
					}
					return j.store.putJSON(bucketLog, keyLogLocation, logLocation{})
				})
				j.fails.Clear()
				if (err != nil && op == "") || (err == nil && op == "commit" && inMemory) {
					r.Fatalf("toDisk with injected failure %q = %v", op, err)
				}
				inMemory = inMemory && err != nil
			},
			"reopen": func(r *rapid.T) {
				j.close(r)
				c := &Contents{values: map[string][]byte{}}
				must(r, c.readStore(filepath.Join(dir, storeName)))
				must(r, c.readSegments(filepath.Join(dir, logName)))
				if c.InMemory() != inMemory {
					r.Fatalf("in memory %v, want %v", c.InMemory(), inMemory)
				}
				j.open(r)
				if inMemory {
					j.useMemory(bounds())
					first += uint64(len(model)) // as if there were a snapshot
					model = nil
				}
			},
			"": func(r *rapid.T) {
				if j.inMemory() != inMemory {
					r.Fatalf("in memory %v, want %v", j.inMemory(), inMemory)
				}
				lo, err := j.FirstIndex()
				must(r, err)
				hi, err := j.LastIndex()
				must(r, err)
				if (len(model) == 0 && lo != 0) || (len(model) > 0 && (lo != first || hi != first+uint64(len(model))-1)) {
					r.Fatalf("entries %d to %d, want %d from %d on", lo, hi, len(model), first)
				}
				for i, want := range model {
					var got raft.Log
					must(r, j.GetLog(first+uint64(i), &got))
					if got.Index != want.Index || !bytes.Equal(got.Data, want.Data) {
						r.Fatalf("entry %d differs from the model: it has %d bytes of %x", got.Index, len(got.Data), got.Data[0])
					}
				}
				for _, none := range []uint64{first - 1, first + uint64(len(model))} {
					if inMemory && j.GetLog(none, new(raft.Log)) == nil {
						r.Fatalf("GetLog found entry %d, which is outside the log", none)
					}
				}
			},
		})
		j.close(r)
	})
}

// TestMemoryIsBounded checks that entries beyond the limits are rejected, and accepted again once
// the log has been compacted.
func TestMemoryIsBounded(t *testing.T) {
	m := &memoryLog{maxEntries: func() int { return 10 }, maxBytes: func() int64 { return 10_000 }}
	must(t, m.append(entries(1, 10, 1, 'a')))
	if err := m.append(entries(11, 1, 1, 'a')); !errors.Is(err, errMemoryFull) {
		t.Fatalf("append beyond the entry limit = %v, want errMemoryFull", err)
	}
	must(t, m.drop(1, 5))
	must(t, m.append(entries(11, 1, 9900, 'a')))
	if err := m.append(entries(12, 1, 1, 'a')); !errors.Is(err, errMemoryFull) {
		t.Fatalf("append beyond the byte limit = %v, want errMemoryFull", err)
	}
	must(t, m.drop(1, 11))
	if m.bytes != 0 || m.first() != 0 {
		t.Fatalf("the emptied log has %d bytes and first index %d, want 0 and 0", m.bytes, m.first())
	}
	must(t, m.append(entries(100, 1, 1, 'a')))
}

// TestFullMemoryLogRecoversAfterCompaction checks that the log in memory refuses entries when it is
// full because no snapshot can be written, and accepts them again after a snapshot.
func TestFullMemoryLogRecoversAfterCompaction(t *testing.T) {
	m := newMemoryLog(&snapshotTrigger{limits: Limits{Entries: 20, TrailingEntries: 5, Bytes: 4000, TrailingBytes: 1000}})
	for i := uint64(1); ; i++ {
		if err := m.append(entries(i, 1, 1, 'a')); err != nil {
			if i != memorySlack*25+1 {
				t.Fatalf("first rejected entry = %d (%v), want %d", i, err, memorySlack*25+1)
			}
			break
		}
	}
	must(t, m.drop(1, 100))
	for i := uint64(101); ; i++ {
		if err := m.append(entries(i, 1, 1000-entryOverhead, 'a')); err != nil {
			if i != 101+memorySlack*5 {
				t.Fatalf("first rejected entry = %d (%v), want %d", i, err, 101+memorySlack*5)
			}
			break
		}
	}
}
