package conn

import (
	"errors"
	"fmt"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
)

// Handover is the state that a mount's Loop passes to its successor during a reload. The two may
// belong to different versions of lockfs. It is encoded with encoding/gob, so fields may be added,
// but existing fields must keep their meaning.
type Handover struct {
	Init           []byte // the raw INIT request
	Capabilities   uint64 // fuse.CAP_ bits negotiated in INIT
	RequestTimeout time.Duration
	Requests       []Request // waiting requests in queue order, then the backlog
	LastMark       uint64    // counter of the marks sent by CatchUp
	Invalidations  []invalidation.Pending
}

// Export returns the state of a suspended Loop.
func (l *Loop) Export() Handover {
	s := &l.suspension
	s.mu.Lock()
	defer s.mu.Unlock()
	return Handover{
		Init:           l.handshake.request,
		Capabilities:   l.handshake.capabilities.Load(),
		RequestTimeout: l.handshake.requestTimeout,
		Requests:       append(l.parked.listIdle(), s.backlog...),
		LastMark:       l.marks.last.Load(),
		Invalidations:  l.invalidations.Pending(),
	}
}

// maxLateMarks is the number of request IDs that [Loop.CatchUp] skips after a reload. The old
// daemon may still call CatchUp after Export, and the two daemons must not choose the same ID.
const maxLateMarks = 1 << 32

// ImportLoop returns a Loop that takes over a mount from a previous Loop. It writes nothing to the
// kernel until Serve is called. Serve starts by replaying the requests in the Handover (see
// CaughtUp). A caller that decides not to call Serve must call Abandon.
func ImportLoop(m *fusemount.Mount, fs fuse.RawFileSystem, poller Poller, o Options, h Handover) (*Loop, error) {
	l := NewLoop(m, fs, poller, o)
	err := l.repeatHandshake(h)
	for _, r := range h.Requests {
		if err == nil && (len(r.Bytes) < inHeaderSize || len(r.Bytes) > len(*l.frames.in)) {
			err = fmt.Errorf("the previous daemon handed over a request of %d bytes", len(r.Bytes))
		}
	}
	if err != nil {
		l.Abandon()
		return nil, fmt.Errorf("mount %s: %w", m.MountPoint(), err)
	}

	for _, r := range h.Requests {
		l.parked.memory.Add(header(r.Bytes).Uid, r.PaidBytes)
	}

	l.openDirectoryNotifier()
	l.marks.last.Store(h.LastMark + maxLateMarks)
	l.invalidations.Add(h.Invalidations)
	l.suspension.backlog, l.suspension.caughtUp = h.Requests, make(chan struct{})
	l.suspension.isActive.Store(true)
	return l, nil
}

// HasReservedMemory reports whether a request's memory was already charged to its user in the
// previous daemon, where the request was waiting. Such a request must not fail for lack of memory.
// Call HasReservedMemory before the request's handler parks, because afterwards it always returns
// false.
func (l *Loop) HasReservedMemory(unique uint64) bool {
	return unique != 0 && l.role.current.Load() == unique && l.role.frame.hasReservedMemory
}

// minInitSize is the size of an INIT request from a kernel older than Linux 5.17. Such a request
// lacks the second word of flags.
const minInitSize = inHeaderSize + 16

// repeatHandshake replays the INIT request to go-fuse's server. The request is limited to the
// capabilities that were originally negotiated, because the kernel does not renegotiate them.
func (l *Loop) repeatHandshake(h Handover) error {
	if len(h.Init) < minInitSize {
		return errors.New("the previous daemon handed over no INIT request")
	}

	request := append(make([]byte, 0, sizeOf[fuse.InitIn]()), h.Init...)
	in := castTo[fuse.InitIn](request[:cap(request)])
	in.Flags &= uint32(h.Capabilities) | fuse.CAP_INIT_EXT
	in.Flags2 &= uint32(h.Capabilities >> 32)
	reply := make([]byte, outHeaderSize+maxOutStruct)
	n, _ := l.server.HandleRequest([][]byte{request}, [][]byte{reply})
	l.handshake.complete(reply[:n])

	if agreed := l.handshake.capabilities.Load(); agreed != h.Capabilities {
		return fmt.Errorf("this version does not support the FUSE capabilities that the previous daemon negotiated: got %#x, want %#x; "+
			"unmount it and mount it again", agreed, h.Capabilities)
	}
	l.handshake.request, l.handshake.requestTimeout = h.Init, h.RequestTimeout
	return nil
}
