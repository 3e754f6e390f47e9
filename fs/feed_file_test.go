package fs

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/feed"
)

const (
	feedUser      = 7
	otherFeedUser = 8
)

// openAliasAs opens an alias in the root directory of the lock view.
func (r *rig) openAliasAs(uid uint32, name string, want syscall.Errno) uint64 {
	r.tb.Helper()
	return r.open(r.lock, r.lookup(r.lock, rootIno, name), syscall.O_RDONLY, uid, fuse.Status(want))
}

// readFeed reads a feed once with the smallest buffer, and returns the lines after the lease.
func (r *rig) readFeed(fh uint64) string {
	r.tb.Helper()
	in := fuse.ReadIn{InHeader: header(0, 0), Fh: fh, Size: feed.MinReadSize, ReadFlags: fuse.READ_LOCKOWNER}
	result, st := r.lock.Read(nil, &in, make([]byte, in.Size))
	r.wantStatus("read of the feed", st, fuse.OK)
	text, _ := result.Bytes(nil)
	lease, changes, _ := strings.Cut(string(text), "\n")
	if !strings.HasPrefix(lease, "lease left=") {
		r.tb.Fatalf("the feed returned %q, want the lease first", text)
	}
	return changes
}

// wantFeedLines reads a feed until it has reported as many lines as expected, and compares them.
func (r *rig) wantFeedLines(fh uint64, prefixes ...string) {
	r.tb.Helper()
	text := ""
	for start := time.Now(); strings.Count(text, "\n") < len(prefixes) && time.Since(start) < time.Minute; {
		text += r.readFeed(fh)
	}
	lines := strings.Split(text, "\n")
	for i, prefix := range prefixes {
		if len(lines) != len(prefixes)+1 || !strings.HasPrefix(lines[i], prefix) {
			r.tb.Fatalf("the feed reported %q, want lines that begin with %q", text, prefixes)
		}
	}
}

func TestFeedReportsEachOutcome(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "a")
	fh := r.openAliasAs(0, "a@events,feed=1", 0)
	holder := r.openAliasAs(0, "a@ex", 0)
	r.write(r.lock, holder, 0, "value", 1, fuse.OK)
	r.flush(r.lock, holder, 1, fuse.OK)

	r.openAliasAs(0, "a@ex,async,nodlckwt,wait=1ms,feed=1,tag=1", 0)
	r.wantFeedLines(fh, fmt.Sprintf("failed tag=1 errno=%d", int(syscall.ETIMEDOUT)))

	nextToken := r.lock.handles.get(holder).(*handle).lock.Token() + 1
	r.openAliasAs(0, "a@ex,async,nodlckwt,feed=1,tag=2", 0)
	r.release(r.lock, holder)
	r.wantFeedLines(fh, fmt.Sprintf("granted tag=2 token=%d size=5 valid=1", nextToken))

	r.clockAhead.Add(int64(time.Hour))
	r.wantFeedLines(fh, "lost tag=2")
}

func TestFeedKeepsWhatDoesNotFitAndDropsWhatIsClosed(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "a")
	fh := r.openAliasAs(0, "a@events,feed=1", 0)
	r.openAliasAs(0, "a@pr", 0)
	var want []string
	for tag := 1; tag <= 100; tag++ {
		lock := r.openAliasAs(0, fmt.Sprint("a@pr,async,feed=1,tag=", tag), 0)
		if tag%2 == 0 {
			want = append(want, fmt.Sprintf("granted tag=%d ", tag))
		} else {
			r.release(r.lock, lock)
		}
	}
	r.wantFeedLines(fh, want...)
}

func TestFeedBelongsToItsUser(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "a")
	own := r.openAliasAs(feedUser, "a@events,feed=1", 0)
	r.openAliasAs(feedUser, "a@events,feed=1", syscall.EEXIST)
	r.openAliasAs(otherFeedUser, "a@pr,async,feed=1,tag=1", syscall.ENXIO)

	other := r.openAliasAs(otherFeedUser, "a@events,feed=1", 0)
	r.openAliasAs(otherFeedUser, "a@pr,async,feed=1,tag=1", 0)
	r.wantFeedLines(other, "granted tag=1 ")
	if got := r.readFeed(own); got != "" {
		t.Errorf("the feed reported another user's lock: %q", got)
	}

	r.release(r.lock, own)
	r.openAliasAs(feedUser, "a@pr,async,feed=1,tag=1", syscall.ENXIO)
}

func TestFeedIsChargedToItsUser(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "a")
	ledger := r.host.Memory()
	limit := int(ledger.Limit().PerUser)
	ledger.Add(feedUser, limit)
	r.openAliasAs(feedUser, "a@events,feed=1", syscall.ENOMEM)
	ledger.Add(feedUser, -limit)

	fh := r.openAliasAs(feedUser, "a@events,feed=1", 0)
	forFeed := ledger.ByUser()[feedUser]
	lock := r.openAliasAs(feedUser, "a@pr,async,feed=1,tag=1", 0)
	forLock := ledger.ByUser()[feedUser] - forFeed
	if forFeed <= fileBytes || forLock <= fileBytes {
		t.Errorf("a feed costs %d bytes and its member %d, want more than a plain file's %d", forFeed, forLock, fileBytes)
	}

	r.release(r.lock, fh)
	r.release(r.lock, lock)
	if left := ledger.ByUser()[feedUser]; left != 0 {
		t.Errorf("%d bytes are still charged after closing everything", left)
	}
}
