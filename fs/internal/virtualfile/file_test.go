package virtualfile

import (
	"math"
	"testing"
)

func TestTextCanBeReadAtAnyOffset(t *testing.T) {
	text := Text{Bytes: []byte("abc")}
	for offset, want := range map[uint64]string{0: "ab", 2: "c", 3: "", 4: "", math.MaxUint64: ""} {
		buf := make([]byte, 2)
		if n, errno := text.Read(nil, offset, buf); errno != 0 || string(buf[:n]) != want {
			t.Errorf("Read at %d = %q, %v; want %q", offset, buf[:n], errno, want)
		}
	}
}
