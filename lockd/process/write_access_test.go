package process

import (
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
)

// A signal ends getdents(2) early, and the Go runtime sends one whenever it preempts a goroutine.
func TestDuplicateIsFoundDespiteSignals(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		t.Fatal(err)
	}

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	thread := unix.Gettid()
	var isDone atomic.Bool
	var sender sync.WaitGroup
	sender.Go(func() {
		for !isDone.Load() {
			_ = unix.Tgkill(os.Getpid(), thread, unix.SIGURG)
			runtime.Gosched()
		}
	})
	defer sender.Wait()
	defer isDone.Store(true)

	never := func() bool { return false }
	for round := range 50 {
		if got := readAccess(uint32(thread), File{Dev: st.Dev, Ino: st.Ino}, never); got != accessUntilExec {
			t.Fatalf("access in round %d = %d, want %d", round, got, accessUntilExec)
		}
	}
}
