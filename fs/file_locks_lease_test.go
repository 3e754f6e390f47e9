package fs

import (
	"syscall"
	"testing"
	"time"
)

func TestEachLeaseReaderShortensTheLease(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "f")
	file := r.lookup(r.lock, rootIno, "f@pr")
	var readers leaseReaders
	var handles []*handle
	for n := range 30 {
		h := r.lock.handles.get(r.open(r.lock, file, syscall.O_RDONLY, 0, 0)).(*handle)
		handles = append(handles, h)
		readers.add(h, 0, 2*time.Second) // adding a reader twice counts it once
		if got, want := readers.add(h, 0, 2*time.Second), time.Duration(min(n, 20))*timePerReader; got != want {
			t.Errorf("with %d other readers, the lease is shortened by %v, want %v", n, got, want)
		}
	}
	for _, h := range handles[1:] {
		h.releaseLock()
	}
	if got := readers.add(handles[0], readersPruneInterval, time.Minute); got != 0 {
		t.Errorf("after the other readers released their locks, the lease is shortened by %v, want 0", got)
	}
}
