package writebuffer

import (
	"bytes"
	"syscall"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

var testLimit = Limit{Size: 16, Errno: syscall.EFBIG}

func TestBufferFailsAfterOversizedWrite(t *testing.T) {
	var d Buffer
	d.Start([]byte("old"), 7)
	if errno := d.Write([]byte("new"), 0, false, testLimit); errno != 0 || d.baseGeneration != 7 {
		t.Fatalf("Write = %v with base generation %d, want success and 7", errno, d.baseGeneration)
	}
	if errno := d.Write([]byte("x"), 16, false, testLimit); errno != syscall.EFBIG {
		t.Fatalf("Write past the limit = %v, want EFBIG", errno)
	}
	if errno := d.Write([]byte("x"), 0, false, testLimit); errno != syscall.EFBIG {
		t.Errorf("Write after a failed write = %v, want EFBIG", errno)
	}
	if errno := d.Resize(0, testLimit); errno != syscall.EFBIG {
		t.Errorf("Resize after a failed write = %v, want EFBIG", errno)
	}
	if _, own := d.Value(); own {
		t.Error("Value still returns the contents of a failed buffer")
	}
	d.Discard()
	d.Start([]byte("old"), 8)
	if errno := d.Write([]byte("N"), 0, false, testLimit); errno != 0 || string(d.data) != "Nld" {
		t.Errorf("Write after Discard = %v with data %q, want success and Nld", errno, d.data)
	}
}

func TestTruncatedBufferHasNoWriters(t *testing.T) {
	var d Buffer
	d.Truncate(nil, 3, true)
	if v, own := d.Value(); !own || len(v) != 0 || d.state != Truncated || d.HasWriter(1) {
		t.Fatalf("buffer after O_TRUNC = %+v, want it truncated, empty and without writers", d)
	}
	d.Start([]byte("old value"), 4)
	if errno := d.Write([]byte("new"), 0, false, testLimit); errno != 0 || string(d.data) != "new" || d.baseGeneration != 3 {
		t.Fatalf("first Write after O_TRUNC = %v with buffer %+v, want data new and base generation 3", errno, d)
	}
}

func TestBufferTracksWriters(t *testing.T) {
	var d Buffer
	d.Start(nil, 0)
	d.AddWriter(5, true)
	d.AddWriter(5, true)
	if !d.HasWriter(5) || d.HasWriter(6) || len(d.writers) != 1 {
		t.Errorf("writers = %v, want only 5", d.writers)
	}
	d.AddWriter(0, false)
	if !d.HasWriter(6) {
		t.Error("HasWriter = false after a mapped write, which any owner may have made")
	}
}

// TestBufferMatchesFileModel compares Write and Resize with a model of a POSIX file.
func TestBufferMatchesFileModel(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		old := rapid.SliceOfN(rapid.Byte(), 0, testLimit.Size).Draw(t, "old")
		kept := bytes.Clone(old)
		var file [16]byte
		size := copy(file[:], old)
		var d Buffer
		d.Start(old, 1)
		for range rapid.IntRange(0, 8).Draw(t, "steps") {
			if rapid.Bool().Draw(t, "resize") {
				n := rapid.IntRange(0, testLimit.Size).Draw(t, "size")
				clear(file[min(n, size):])
				size = n
				if errno := d.Resize(uint64(n), testLimit); errno != 0 {
					t.Fatalf("Resize = %v, want success", errno)
				}
			} else {
				atEnd := rapid.Bool().Draw(t, "append")
				off := rapid.IntRange(0, testLimit.Size).Draw(t, "off")
				at := off
				if atEnd {
					at = size
				}
				p := rapid.SliceOfN(rapid.Byte(), 1, testLimit.Size).Draw(t, "p")
				p = p[:min(len(p), testLimit.Size-at)]
				if len(p) == 0 {
					continue
				}
				copy(file[at:], p)
				size = max(size, at+len(p))
				if errno := d.Write(p, uint64(off), atEnd, testLimit); errno != 0 {
					t.Fatalf("Write = %v, want success", errno)
				}
			}
			if got, _ := d.Value(); !bytes.Equal(got, file[:size]) {
				t.Fatalf("value %q, want %q", got, file[:size])
			}
			if !bytes.Equal(old, kept) {
				t.Fatal("the committed value was written to")
			}
		}
	})
}
