package fs

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/lockd/state"
)

// keyRig has an ephemeral directory that everybody may write, and a feed.
type keyRig struct {
	*rig
	dir, feed uint64
}

func newKeyRig(t *testing.T) keyRig {
	r := newRig(t)
	var out fuse.EntryOut
	r.wantStatus("mkdir", r.lock.Mkdir(nil, &fuse.MkdirIn{InHeader: header(rootIno, 0), Mode: 0o777}, "keys", &out), fuse.OK)
	r.wantStatus("setxattr", r.lock.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: header(out.NodeId, 0)}, state.XattrEphemeral, []byte("1")), fuse.OK)
	return keyRig{rig: r, dir: out.NodeId, feed: r.openAliasAs(feedUser, "keys@events,feed=1", 0)}
}

func (r keyRig) request(key string, tag int, options string, want syscall.Errno) uint64 {
	r.tb.Helper()
	name := fmt.Sprintf("%s@ex,create,async,background,nodlckwt,feed=1,tag=%d%s", key, tag, options)
	return r.open(r.lock, r.lookup(r.lock, r.dir, name), syscall.O_RDWR, feedUser, fuse.Status(want))
}

// The first open is withdrawn, which deletes its file just as the second one finds it. The rounds
// give that race a chance.
func TestBackgroundOpensReturnBeforeTheCommitAndKeepTheirOrder(t *testing.T) {
	for round := range 50 {
		t.Run(fmt.Sprint(round), checkOrderOfBackgroundOpens)
	}
}

func checkOrderOfBackgroundOpens(t *testing.T) {
	r := newKeyRig(t)
	r.link.SetDeliveryPaused(true)
	var files []uint64
	for tag := 1; tag <= 20; tag++ {
		files = append(files, r.request("a", tag, "", 0))
	}
	if events := r.lock.Poll(files[1], 9, conn.PollScheduleNotify, 0); events != 0 {
		t.Errorf("poll before the commit = %#x, want 0", events)
	}
	r.release(r.lock, files[0])
	r.link.SetDeliveryPaused(false)
	r.lock.backgroundOpens.running.Wait()

	if key := r.lock.notices.pollKey(r.lock.handles.get(files[1]).(*handle)); key != 9 {
		t.Errorf("poll key after the creation = %d, want 9", key)
	}
	for tag := 2; tag <= 20; tag++ {
		r.wantFeedLines(r.feed, fmt.Sprintf("granted tag=%d ", tag))
		r.read(r.lock, files[tag-1], "")
		r.release(r.lock, files[tag-1])
	}
}

func TestBackgroundOpenOfADirectoryIgnoresTheDeletionOfItsKeys(t *testing.T) {
	r := newKeyRig(t)
	key := r.request("a", 1, "", 0)
	r.wantFeedLines(r.feed, "granted tag=1 ")
	r.link.SetDeliveryPaused(true)
	r.release(r.lock, key)

	file := r.openAliasAs(0, "keys@ex,create,async,background", 0)
	if r.lock.handles.get(file).(*handle).isPlaceholder() {
		t.Error("the request has not joined the directory's queue")
	}
	r.link.SetDeliveryPaused(false)
}

func TestBackgroundOpenTimesOutBehindAPatientOne(t *testing.T) {
	r := newKeyRig(t)
	r.link.SetDeliveryPaused(true)
	r.request("a", 1, "", 0)
	impatient := r.request("a", 2, ",wait=1ms", 0)
	r.wantFeedLines(r.feed, fmt.Sprintf("failed tag=2 errno=%d", int(syscall.ETIMEDOUT)))
	if events := r.lock.Poll(impatient, 0, 0, 0); events != conn.PollLost {
		t.Errorf("poll after the timeout = %#x, want POLLERR", events)
	}

	r.lock.backgroundOpens.pause() // as for a reload that fails
	r.lock.backgroundOpens.resume()
	r.link.SetDeliveryPaused(false)
	r.wantFeedLines(r.feed, "granted tag=1 ")
}

func TestBackgroundOpensThatAreClosedEarlyLeaveNothing(t *testing.T) {
	r := newKeyRig(t)
	before := r.host.Memory().ByUser()[feedUser]
	var files []uint64
	for tag := 1; tag <= 500; tag++ {
		files = append(files, r.request(fmt.Sprint(tag%97), tag, "", 0))
		for len(files) > (500-tag)%23 {
			r.release(r.lock, files[0])
			files = files[1:]
		}
	}
	r.lock.backgroundOpens.running.Wait()

	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		_, err := r.host.Barrier(nil)
		left := 0
		for range r.host.View().Entries(r.dir, "") {
			left++
		}
		memory := r.host.Memory().ByUser()[feedUser]
		if err == nil && left == 0 && memory == before {
			return
		}
		if time.Since(start) > time.Minute {
			t.Fatalf("%d files and %d bytes are left, want 0 and %d (barrier: %v)", left, memory, before, err)
		}
	}
}

func TestBackgroundOpensCountAgainstTheMemoryLimit(t *testing.T) {
	r := newKeyRig(t)
	ledger := r.host.Memory()
	ledger.Add(feedUser, int(ledger.Limit().PerUser)-2*backgroundOpenBytes)
	r.link.SetDeliveryPaused(true)
	first := r.request("a", 1, "", 0)
	r.request("b", 2, "", syscall.ENOMEM)
	r.release(r.lock, first)
	r.request("b", 3, "", 0)
}

func TestCheckcloseReportsALoss(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "a")
	checked, plain := r.openAliasAs(0, "a@pr,checkclose", 0), r.openAliasAs(0, "a@pr", 0)
	r.flush(r.lock, checked, 1, fuse.OK)
	r.clockAhead.Add(int64(time.Hour))
	r.flush(r.lock, checked, 1, fuse.EIO)
	r.flush(r.lock, plain, 1, fuse.OK)
}
