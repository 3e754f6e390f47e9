package process

import (
	"os"
	"sync/atomic"
	"testing"
	"time"
)

func TestHungDescriptorsHideNoOthers(t *testing.T) {
	isHung := map[uint32]bool{}
	for range 40 {
		f, err := os.Open(os.DevNull)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		isHung[uint32(f.Fd())] = true
	}
	last, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer last.Close()

	recovered := make(chan struct{})
	defer close(recovered)
	var hungCalls atomic.Int64
	identifyOrHang := func(dirfd int, fd uint32) File {
		if !isHung[fd] {
			return identify(dirfd, fd)
		}
		hungCalls.Add(1)
		<-recovered
		return File{}
	}

	pid := uint32(os.Getpid())
	for search := range 2 {
		hasLast := false
		for _, references := range readReferencesWithin([]uint32{pid}, 500*time.Millisecond, identifyOrHang)[0] {
			for _, r := range references {
				hasLast = hasLast || r == Reference{pid, uint32(last.Fd())}
			}
		}
		if !hasLast {
			t.Errorf("search %d has missed the descriptor after the hung ones", search)
		}
		if got := hungCalls.Load(); got != int64(len(isHung)) {
			t.Errorf("calls that hang after search %d = %d, want %d", search, got, len(isHung))
		}
	}
}
