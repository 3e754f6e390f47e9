package takeover

import (
	"errors"
	"reflect"
	"runtime"
	"testing"

	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/fs"
)

func TestHandoverArrivesWithFewCopiesOfItsValues(t *testing.T) {
	value, files := make([]byte, 256<<10), make([]fs.FileHandover, 64)
	for i := range files {
		files[i] = fs.FileHandover{ID: uint64(i), Handle: &fs.HandleHandover{Batch: &fs.BatchHandover{Data: value}}}
	}
	sender, receiver := connectedPair(t)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	sent, got := make(chan error, 1), new(Handover)
	go func() { sent <- (&Handover{Mounts: []fs.Handover{{}, {Files: files}}}).send(sender, nil) }()
	if err := errors.Join(got.Receive(receiver), <-sent); err != nil {
		t.Fatal(err)
	}
	runtime.ReadMemStats(&after)
	if len(got.Mounts) != 2 || !reflect.DeepEqual(got.Mounts[1].Files, files) {
		t.Error("the received files differ from those sent")
	}
	// The receiver needs one copy to read each message, and one to keep.
	if copies := (after.TotalAlloc - before.TotalAlloc) / uint64(len(files)*len(value)); copies > 2 {
		t.Errorf("the values were copied %d times, want at most 2", copies)
	}
}

func connectedPair(t *testing.T) (dialed, accepted *socket.Conn) {
	dir := t.TempDir()
	l, err := socket.Listen(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if dialed, err = socket.Dial(dir); err == nil {
		accepted, err = l.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dialed.Close(); accepted.Close() })
	return dialed, accepted
}
