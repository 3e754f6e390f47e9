package conn

import (
	"slices"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
)

// queuedLoop is a Loop that reads from a socket instead of /dev/fuse, so that a test controls which
// requests are pending.
type queuedLoop struct {
	*Loop
	t      *testing.T
	kernel int
	ledger *memory.Ledger
}

func newQueuedLoop(t *testing.T, limit quota.Limit) *queuedLoop {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = unix.Close(fds[0]), unix.Close(fds[1]) })
	ledger := memory.NewLedger(limit)
	return &queuedLoop{newLoop(fds[0], 4096, fuse.NewDefaultRawFileSystem(), nil, Options{Memory: ledger}), t, fds[1], ledger}
}

func (l *queuedLoop) send(unique uint64, uid, opcode uint32) {
	request := make([]byte, inHeaderSize)
	h := header(request)
	h.Length, h.Opcode, h.Unique, h.Uid, h.Pid = uint32(len(request)), opcode, unique, uid, uint32(unique)
	if _, err := unix.Write(l.kernel, request); err != nil {
		l.t.Fatal(err)
	}
}

// take returns the IDs of the next n requests that the loop would start.
func (l *queuedLoop) take(n int) (uniques []uint64) {
	for range n {
		r, err := l.nextRequest()
		if err != nil {
			l.t.Fatal(err)
		}
		uniques = append(uniques, header(r.Bytes).Unique)
	}
	return uniques
}

func TestRequestWaitsForOneRequestOfAFloodingUser(t *testing.T) {
	for _, opcode := range []uint32{opOpen, opStatfs} {
		l := newQueuedLoop(t, quota.Limit{Total: 1 << 20})
		for i := range uint64(100) {
			l.send(1+i, 7, opcode)
		}
		l.send(200, 0, opRelease)
		l.send(300, 8, opOpen)
		l.send(400, 0, opOpen)
		if got, want := l.take(6), []uint64{200, 1, 300, 400, 2, 3}; !slices.Equal(got, want) {
			t.Errorf("opcode %d: requests started in the order %v, want %v", opcode, got, want)
		}
		if rest := l.take(97); !slices.IsSorted(rest) || l.ledger.Total() != 0 {
			t.Errorf("remaining requests = %v with %d bytes still charged, want ascending order and 0 bytes", rest, l.ledger.Total())
		}
	}
}

func TestUserOutOfMemoryIsStillQueuedFairly(t *testing.T) {
	const limit = 1 << 20
	l := newQueuedLoop(t, quota.Limit{Total: limit})
	l.ledger.Add(7, limit)
	for i := range uint64(100) {
		l.send(1+i, 7, opOpen)
	}
	l.send(300, 8, opOpen)
	if got, want := l.take(101)[:3], []uint64{1, 300, 2}; !slices.Equal(got, want) {
		t.Errorf("requests started in the order %v, want %v", got, want)
	}
	if got := l.ledger.Total(); got != limit {
		t.Errorf("%d bytes are charged, want %d", got, limit)
	}
	if q := &l.role.queue; !q.add(make([]byte, maxUnchargedBytes)) || q.add(make([]byte, inHeaderSize)) {
		t.Errorf("the queue does not accept exactly %d bytes of uncharged requests", maxUnchargedBytes)
	}
}

func TestQueuedRequestKeepsItsInterruptAndPrecedesASuspension(t *testing.T) {
	l := newQueuedLoop(t, quota.Limit{Total: 1 << 20})
	l.send(1, 7, opOpen)
	l.send(2, 7, opOpen)
	l.take(1)
	if !l.role.queue.interrupt(2) || l.role.queue.interrupt(1) {
		t.Fatal("interrupt should find request 2 in the queue, and not request 1")
	}
	l.suspension.isActive.Store(true)
	l.send(3, 0, opStatfs)
	if r, err := l.nextRequest(); err != nil || header(r.Bytes).Unique != 2 || !r.Interrupted {
		t.Errorf("nextRequest = %+v, %v, want request 2, marked as interrupted", r, err)
	}
}
