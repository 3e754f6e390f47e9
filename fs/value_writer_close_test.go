package fs

import (
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
)

func TestHeirCountsOnlyIfItOutlivesTheOpener(t *testing.T) {
	const opener = 7
	log := lockdtest.New()
	defer log.Close()
	now := time.Hour
	host := lockd.New(lockd.Config{Name: "test", Log: log.NewLink(), Now: func() int64 { return int64(now) }})
	defer host.Close()
	h := &handle{parts: &New(Options{Host: host}).handleParts, ino: 2, holderPID: opener}

	h.parts.writer.noteOrderlyClose(h, opener)
	now += minHeirTime / 2
	h.parts.writer.noteKilledHeir(h, syscall.SIGKILL)
	if h.hasFlag(heirWasKilled) {
		t.Error("a helper that dies just after the opener's close counts as the holder")
	}

	now += minHeirTime
	h.parts.writer.noteOrderlyClose(h, opener+1) // a child of the heir exits
	h.parts.writer.noteKilledHeir(h, syscall.SIGKILL)
	if !h.hasFlag(heirWasKilled) {
		t.Error("an heir that has outlived the opener does not count as the holder")
	}
}
