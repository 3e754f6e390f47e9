package fs

import (
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// blockRequest requests a busy lock, and returns once the request is waiting and the holder has
// received its blocking notice. The returned function withdraws the request.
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

// If a request arrives between a conversion and the call to dropBlocking, the holder must
// keep the notice about that request. Only the notices for the lock's earlier mode may be dropped.
func TestConversionDropsOnlyEarlierBlockingNotices(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	h := r.lock.handles.get(r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)).(*handle)
	r.blockRequest(node, queue.PR)()
	if err := r.host.Convert(nil, &h.lock, lockd.Request{Mode: queue.PR}); err != nil {
		t.Fatal(err)
	}
	r.blockRequest(node, queue.EX)()
	h.parts.notices.dropBlocking(h)
	if n, ok := h.parts.notices.take(h); !ok || n.remaining != 0 || n.Mode != queue.PR || n.Wanted != queue.EX {
		t.Errorf("got notice %v and %d more, want only the one about PR blocking EX", n.Notice, n.remaining)
	}
}

// lateListener delays a Lost notice. It signals the notice's arrival by closing the lost channel,
// and then waits for the gate channel to be closed before forwarding the notice.
type lateListener struct {
	notice.Listener
	lost, gate chan struct{}
}

func (l lateListener) Notice(n notice.Notice) {
	if n.Kind == notice.Lost {
		close(l.lost)
		<-l.gate
	}
	l.Listener.Notice(n)
}

func TestProgramThatSeesALossGetsItsNotice(t *testing.T) {
	r := newRig(t)
	h := r.lock.handles.get(r.open(r.lock, r.makeFile(r.lock, "a"), syscall.O_RDWR, 0, fuse.OK)).(*handle)
	for range 2 { // one descriptor can lose several locks in succession
		late := lateListener{Listener: h, lost: make(chan struct{}), gate: make(chan struct{})}
		deliver := sync.OnceFunc(func() { close(late.gate) })
		t.Cleanup(deliver)
		h.releaseLock()
		h.lock.Listener = late
		if err := r.host.Lock(nil, &h.lock, lockd.Request{Ino: h.ino, Mode: queue.EX, TTL: time.Millisecond}); err != nil {
			t.Fatal(err)
		}
		<-late.lost
		reply := make([]byte, ioc.TextSize)
		if errno := h.parts.notices.ioctlNotice(&lockd.Call{Park: deliver}, h, make([]byte, ioc.TextSize), reply); errno != 0 {
			t.Fatalf("the lock is lost, and the request for a notice fails: %v", errno)
		}
		if n, err := ioc.DecodeNotice(reply); err != nil || n.Kind != ioc.Lost {
			t.Errorf("got %+v, %v; want the notice of the loss", n, err)
		}
	}
}

// The Go package reads the cause of a loss before it tells the holder, on a goroutine that all of
// the process's locks share.
func TestNoticeOfALossDoesNotWaitForACommit(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	fh := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
	h := r.lock.handles.get(fh).(*handle)
	h.releaseLock()
	late := lateListener{Listener: h, lost: make(chan struct{}), gate: make(chan struct{})}
	close(late.gate)
	h.lock.Listener = late
	if err := r.host.Lock(nil, &h.lock, lockd.Request{Ino: h.ino, Mode: queue.EX, TTL: time.Millisecond}); err != nil {
		t.Fatal(err)
	}
	<-late.lost
	finishCommit := r.lock.hostMounts.pendingOps.Start(h.ino)
	defer finishCommit()

	interrupt := make(chan struct{})
	close(interrupt) // makes a wait fail instead of hanging
	in := fuse.IoctlIn{InHeader: header(node, 0), Fh: fh, Cmd: ioc.CmdNotice}
	if st := r.lock.Ioctl(interrupt, &in, make([]byte, ioc.TextSize), new(fuse.IoctlOut), make([]byte, ioc.TextSize)); st != fuse.OK {
		t.Errorf("the request for the notice of a loss: %v", st)
	}
}
