package fs

import (
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// blockRequest requests a lock that is busy, and returns when the request waits and the holder has
// its blocking notice. cancel ends the request.
func (r *rig) blockRequest(ino uint64, mode queue.Mode) (cancel func()) {
	interrupt, parked, done := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		c := &lockd.Call{Cancel: interrupt, Park: func() { close(parked) }}
		_ = r.host.Lock(c, new(lockd.Lock), lockd.Request{Ino: ino, Mode: mode})
	}()
	<-parked
	return func() {
		close(interrupt)
		<-done
	}
}

// TestBlockedAfterConversion makes a request between the conversion of a lock and the call of
// dropBlockingNotices. The holder keeps the notice of this request, and loses those for the earlier
// mode.
func TestBlockedAfterConversion(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	h := r.lock.handles.get(r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)).(*handle)
	r.blockRequest(node, queue.PR)()
	if err := r.host.Convert(nil, &h.lock, lockd.Request{Mode: queue.PR}); err != nil {
		t.Fatal(err)
	}
	r.blockRequest(node, queue.EX)()
	h.dropBlockingNotices()
	if n, ok := h.takeNotice(); !ok || n.left != 0 || n.Mode != queue.PR || n.Wanted != queue.EX {
		t.Errorf("notice %v, and %d more", n.Notice, n.left)
	}
}
