package state

import (
	"testing"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// TestRangesPerFileAreLimited checks that one file cannot have so many byte ranges that they keep
// all hosts busy, and that the limit does not affect other files.
func TestRangesPerFileAreLimited(t *testing.T) {
	s, q := newFilledState(t, 2, false)
	lock := func(ino, at uint64) Code {
		changes := q.apply(t, s, 1+at%2, &statepb.RangeLock{Ino: ino, Owner: 1, Start: 2 * at, End: 2 * at, Write: true})
		return changes[len(changes)-1].Code
	}
	for at := range uint64(maxFileRanges - 1) {
		if code := lock(3, at); code != OK {
			t.Fatalf("lock %d = %v, want OK", at, code)
		}
	}
	if code := lock(3, maxFileRanges); code != TooMany {
		t.Errorf("lock beyond the limit = %v, want TooMany", code)
	}
	if code := lock(4, 0); code != OK {
		t.Errorf("lock on another file = %v, want OK", code)
	}
	q.apply(t, s, 1, &statepb.RangeUnlock{Ino: 3, Owner: 1, Start: 0, End: 10})
	if code := lock(3, maxFileRanges); code != OK {
		t.Errorf("lock after an unlock = %v, want OK", code)
	}
	if err := s.Check(); err != nil {
		t.Error(err)
	}
}

// TestSplitRangesAreCounted checks that when an unlock splits a lock, each remaining part counts
// towards the limit.
func TestSplitRangesAreCounted(t *testing.T) {
	s, q := newFilledState(t, 2, false)
	code := func(op any) Code {
		changes := q.apply(t, s, 1, op)
		return changes[len(changes)-1].Code
	}
	if c := code(&statepb.RangeLock{Ino: 3, Owner: 1, End: MaxOffset, Write: true}); c != OK {
		t.Fatalf("locking the whole file = %v, want OK", c)
	}
	for at := uint64(1); at < maxFileRanges; at++ {
		if c := code(&statepb.RangeUnlock{Ino: 3, Owner: 1, Start: 2 * at, End: 2 * at}); c != OK {
			t.Fatalf("unlock %d = %v, want OK", at, c)
		}
	}
	if c := code(&statepb.RangeUnlock{Ino: 3, Owner: 1, Start: 1 << 20, End: 1 << 20}); c != TooMany {
		t.Errorf("split beyond the limit = %v, want TooMany", c)
	}
	if c := code(&statepb.RangeUnlock{Ino: 3, Owner: 1, Start: 1 << 20, End: MaxOffset}); c != OK {
		t.Errorf("unlocking the end of the last part = %v, want OK", c)
	}
	if c := code(&statepb.RangeUnlock{Ino: 3, Owner: 1, All: true}); c != OK || s.cur.ranges.Len() > 0 {
		t.Errorf("unlocking everything = %v, want OK and no ranges left", c)
	}
	if err := s.Check(); err != nil {
		t.Error(err)
	}
}
