package pages

import (
	"bytes"
	"maps"
	"slices"
	"sync/atomic"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/tests/support/property"
)

var (
	file  = File{Ino: 2, Node: 2, UID: 7}
	alias = File{Ino: 2, Node: 100, UID: 8}
)

// newTable returns a table whose users have less memory than one page.
func newTable() *Table {
	return &Table{
		Memory:      memory.NewLedger(quota.Limit{Total: 1 << 20, PerUser: 1}),
		Count:       new(atomic.Int64),
		KeepsCopies: true,
	}
}

func reload(old *Table) *Table {
	table := newTable()
	for _, x := range old.Export() {
		table.Import(x)
	}
	return table
}

func neverJoin(Span) bool  { return false }
func isClosed(uint64) bool { return false }

// TestWriteBackCommitsOnlyWhatProgramsChanged has programs modify the pages of two inodes of one
// file. A write-back must report each modified byte, or a write is lost. It must report no other
// byte, or it would undo what another host has written to the same page in the meantime.
func TestWriteBackCommitsOnlyWhatProgramsChanged(t *testing.T) {
	const pageCount = 2
	var offsets []int // few enough for writes to meet, and near the boundaries of the pages
	for page := range pageCount {
		offsets = append(offsets, page*pageSize, page*pageSize+1, page*pageSize+3, (page+1)*pageSize-1)
	}

	property.Check(t, func(t *rapid.T) {
		table := newTable()
		clean, mapped := map[File][]byte{}, map[File][]byte{}
		for _, f := range []File{file, alias} {
			// The kernel fills the last page with zeros.
			value := bytes.Repeat([]byte{byte(f.Node)}, pageCount*pageSize-10)
			table.NoteRead(f, 0, value)
			clean[f] = append(value, make([]byte, 10)...)
			mapped[f] = bytes.Clone(clean[f])
		}
		files := rapid.SampledFrom([]File{file, alias})

		t.Repeat(map[string]func(*rapid.T){
			"store": func(t *rapid.T) {
				at := rapid.SampledFrom(offsets).Draw(t, "offset")
				mapped[files.Draw(t, "file")][at] = rapid.ByteRange(0, 2).Draw(t, "byte")
			},
			"write back": func(t *rapid.T) {
				f := files.Draw(t, "file")
				first := rapid.IntRange(0, pageCount-1).Draw(t, "first page")
				start := first * pageSize
				end := rapid.IntRange(first+1, pageCount).Draw(t, "end page") * pageSize
				data := mapped[f][start:end]

				var got, want []int
				for _, span := range table.Changes(f, uint64(start), data, neverJoin) {
					for at := span.Start; at < span.End; at++ {
						got = append(got, int(at))
					}
				}
				for at := start; at < end; at++ {
					if mapped[f][at] != clean[f][at] {
						want = append(want, at)
					}
				}
				if !slices.Equal(got, want) {
					t.Fatalf("changed offsets = %v, want %v", got, want)
				}

				if rapid.Bool().Draw(t, "the commit succeeds") {
					table.NoteWrite(f, uint64(start), data)
					copy(clean[f][start:], data)
				}
			},
			"reload": func(*rapid.T) { table = reload(table) },
		})
	})
}

func TestPageWithoutACopyCountsAsChanged(t *testing.T) {
	table := newTable()
	table.NoteRead(file, 0, make([]byte, pageSize))
	size := uint64(pageSize)
	for f, want := range map[File]Span{file: {size, 2 * size}, alias: {0, 2 * size}} {
		if got := table.Changes(f, 0, make([]byte, 2*size), neverJoin); !slices.Equal(got, []Span{want}) {
			t.Errorf("changes of node %d = %v, want %v", f.Node, got, want)
		}
	}
}

func TestChangesAreJoinedOnlyAcrossPermittedGaps(t *testing.T) {
	table := newTable()
	table.NoteRead(file, 0, []byte("........."))
	got := table.Changes(file, 0, []byte("x..x..x.."), func(gap Span) bool { return gap == Span{1, 3} })
	if want := []Span{{0, 4}, {6, 7}}; !slices.Equal(got, want) {
		t.Errorf("changes = %v, want %v", got, want)
	}
}

func TestPageThatIsReadDuringAnInvalidationStaysCached(t *testing.T) {
	table := newTable()
	table.NoteRead(file, 0, []byte("a"))
	table.NoteRead(alias, 0, []byte("a"))

	invalidated := table.Cached(file.Ino)
	table.NoteRead(alias, 0, []byte("b"))
	for _, noteDropped := range invalidated {
		noteDropped()
	}

	cached := slices.Sorted(maps.Keys(maps.Collect(reload(table).Cached(file.Ino))))
	if want := []uint64{alias.Node}; !slices.Equal(cached, want) {
		t.Errorf("nodes with cached pages = %v, want %v", cached, want)
	}
}

func TestCopiesAreChargedUntilTheLastClose(t *testing.T) {
	table := newTable()
	table.NoteRead(file, 0, make([]byte, pageSize+1))
	table.NoteRead(file, 0, make([]byte, pageSize))
	table.NoteRead(alias, 0, []byte("a"))
	table = reload(table)

	table.Forget(file.Ino, func(uint64) bool { return true })
	want := map[uint32]int{file.UID: 2 * pageSize, alias.UID: pageSize}
	if got := table.Memory.ByUser(); !maps.Equal(got, want) || table.Count.Load() != 1 {
		t.Errorf("while open, %d resources cost %v, want 1 that costs %v", table.Count.Load(), got, want)
	}

	table.Forget(file.Ino, isClosed)
	table.Forget(file.Ino, isClosed)
	table.NoteWrite(file, 0, []byte("a write-back that finishes late"))
	if table.Memory.Total() != 0 || table.Count.Load() != 0 {
		t.Errorf("after the close, %d resources cost %d bytes, want none", table.Count.Load(), table.Memory.Total())
	}
}
