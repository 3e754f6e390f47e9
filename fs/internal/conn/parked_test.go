package conn

import (
	"context"
	"errors"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
)

func TestMemoryOverdraftIsBoundedPerUser(t *testing.T) {
	const limit = 1 << 20
	l := newQueuedLoop(t, quota.Limit{Total: 2 * limit, PerUser: limit})
	var parked []*frame
	// isBegun sends a WRITE and parks it. It returns false if the WRITE is refused for lack of
	// memory.
	isBegun := func(uid uint32, bytes int) bool {
		request := make([]byte, bytes)
		h := header(request)
		h.Length, h.Opcode, h.Unique, h.Uid = uint32(bytes), opWrite, uint64(len(parked)+1), uid
		f := l.startRequest(request)
		if -native.Uint32(l.handleRequest(f)[4:]) == uint32(unix.ENOMEM) {
			return false
		}
		l.parked.add(f)
		parked = append(parked, f)
		return true
	}

	for range 100 {
		isBegun(7, 4096)
	}
	if kept := len(parked) * parked[0].size; kept <= limit || kept > 3*limit || l.ledger.Total() > limit {
		t.Errorf("%d bytes are kept and %d are charged, with a limit of %d", kept, l.ledger.Total(), limit)
	}
	if !isBegun(7, 100) || !isBegun(8, 4096) {
		t.Error("a small request, or another user's request, was refused")
	}

	const byCall = fuse.READ_LOCKOWNER
	for in, want := range map[fuse.ReadIn]bool{{ReadFlags: byCall}: true, {ReadFlags: byCall, Offset: 124 << 10}: false, {}: false} {
		in.Opcode, in.Uid, in.Size = opRead, 7, 4096
		request := make([]byte, sizeOf[fuse.ReadIn]())
		*castTo[fuse.ReadIn](request) = in
		if got := l.refusesForMemory(l.startRequest(request)); got != want {
			t.Errorf("READ at offset %d with flags %d: refused = %v, want %v", in.Offset, in.ReadFlags, got, want)
		}
		l.ledger.AddDebt(7, int(memory.MaxCredit))
		if !l.refusesForMemory(l.startRequest(request)) {
			t.Errorf("READ at offset %d with flags %d was accepted beyond MaxCredit", in.Offset, in.ReadFlags)
		}
		l.ledger.AddDebt(7, -int(memory.MaxCredit))
	}

	if l.servesAllWrites = true; !isBegun(7, 4096) {
		t.Error("with ServesAllWrites, a WRITE was refused before it reached the file system")
	}
	for _, f := range parked {
		l.parked.remove(f)
	}
	if l.ledger.Total() != 0 || l.ledger.CheckCredit(7, 2*limit, memory.DefaultCredit) != nil {
		t.Errorf("%d bytes are still charged, or a debt is left", l.ledger.Total())
	}
}

func TestSuspendFailsOnLargeBacklog(t *testing.T) {
	m := serveTest(t, nil)
	var opener *child
	err := Suspend(t.Context(), []*Loop{m.loop}, func(ctx context.Context) error {
		s := &m.loop.suspension
		s.mu.Lock()
		s.backlogBytes = maxBacklogBytes
		s.mu.Unlock()
		opener = m.start("open", m.dir+"/file-late")
		until(t, "its OPEN ends the suspension", func() bool { return ctx.Err() != nil })
		return ctx.Err()
	})
	if !errors.Is(err, errLargeBacklog) {
		t.Fatalf("Suspend = %v, want errLargeBacklog", err)
	}
	opener.must()
}
