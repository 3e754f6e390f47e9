package state

import (
	"runtime"
	"testing"
	"weak"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// TestMemory logs the memory used per small file, including its name, value and one host lock, and
// fails if that grows significantly.
func TestMemory(t *testing.T) {
	const files = 100_000
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	s, q := newFilledState(t, files, true)
	locked := heap()
	v := s.View()
	for ino := range v.nodes.Len() {
		if n := v.Node(uint64(ino + 1)); n != nil && !n.Dir {
			q.apply(t, s, 1, &statepb.Commit{Ino: n.Ino, Change: &statepb.Commit_Whole{Whole: []byte("16 bytes of text")}})
		}
	}
	v = nil
	s.View()
	valued := heap()
	each := (locked - before) / files
	t.Logf("a file with its name and one host lock: %d bytes; with a value of 16 bytes: %d", each, (valued-before)/files)
	if each > 170 {
		t.Errorf("%d bytes a file, want at most 170", each)
	}
	runtime.KeepAlive(s)
}

// TestReplacedNodesAreFreed modifies some files, and checks that no index keeps their old nodes,
// and therefore their old values, alive.
func TestReplacedNodesAreFreed(t *testing.T) {
	s, q := newFilledState(t, 20_000, true)
	var replaced []weak.Pointer[Node]
	for ino := uint64(100); ino < s.cur.nextIno; ino += 97 {
		if s.cur.Node(ino).Dir {
			continue
		}
		replaced = append(replaced, weak.Make(s.cur.Node(ino)))
		q.apply(t, s, 1, &statepb.Commit{Ino: ino, Posix: true, Change: &statepb.Commit_Whole{Whole: []byte("new")}})
		s.View()
	}
	runtime.GC()
	kept := 0
	for _, n := range replaced {
		if n.Value() != nil {
			kept++
		}
	}
	if kept > 0 {
		t.Errorf("%d of %d replaced nodes are still in memory", kept, len(replaced))
	}
	runtime.KeepAlive(s)
}
