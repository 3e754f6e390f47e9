package fs

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
)

func TestNoticesDoNotUseRootsMemoryReserve(t *testing.T) {
	r := newRig(t)
	ledger := r.host.Memory()
	full := int(ledger.Limit().Total - ledger.Limit().Reserve())
	ledger.Add(8, full)
	for _, path := range []string{"/short", strings.Repeat("/long", 1000)} {
		h := &handle{parts: &r.lock.handleParts, lock: lockd.Lock{OpenerUID: 7}}
		h.Notice(notice.Notice{Kind: notice.Value, Path: path})
		h.Notice(notice.Notice{Kind: notice.Lost, Path: path, Reason: "revoked by root on another host"})
		if more := ledger.Total() - full; more != 0 {
			t.Errorf("with a path of %d bytes, %d bytes of the reserve are used", len(path), more)
		}
		if n, _ := h.parts.notices.take(h); n.Kind != notice.Lost || n.dropped != 1 || (path == "/short" && n.Path != path) {
			t.Errorf("got notice %+v, want the Lost notice with one dropped before it", n)
		}
	}
}

func TestSlowListingCopiesEntriesAndDropsView(t *testing.T) {
	r := newRig(t)
	for i := range 3 {
		r.makeFile(r.lock, fmt.Sprint("f", i))
	}
	var out fuse.OpenOut
	r.wantStatus("opendir", r.lock.OpenDir(nil, &fuse.OpenIn{InHeader: header(rootIno, 7)}, &out), fuse.OK)
	list := func(offset uint64) (names []string) {
		r.wantStatus("readdir", r.lock.readEntries(&fuse.ReadIn{Fh: out.Fh, Offset: offset}, func(e fuse.DirEntry) bool {
			names = append(names, e.Name)
			return true
		}), fuse.OK)
		return names
	}
	list(0)
	r.makeFile(r.lock, "later")
	d := r.lock.handles.get(out.Fh).(*dirHandle)
	d.mu.Lock()
	view := d.view
	d.mu.Unlock()
	if view != nil { // otherwise the timer has already dropped it
		d.dropView(view)
	}
	if got := fmt.Sprint(list(3)); got != "[f1 f2]" || d.view != nil || r.host.Memory().ByUser()[7] <= fileBytes {
		t.Errorf("rest of the listing = %s, view = %p, charges = %v; want [f1 f2], no view, and a charge for the copy", got, d.view, r.host.Memory().ByUser())
	}
	r.lock.ReleaseDir(&fuse.ReleaseIn{Fh: out.Fh})
	if left := r.host.Memory().Total(); left != 0 {
		t.Errorf("%d bytes are charged after the close", left)
	}
}

func TestListingOverMemoryLimitStillFailsAfterReload(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "f")
	var out fuse.OpenOut
	r.wantStatus("opendir", r.lock.OpenDir(nil, &fuse.OpenIn{InHeader: header(rootIno, 7)}, &out), fuse.OK)
	list := func(fh, offset uint64) fuse.Status {
		return r.lock.readEntries(&fuse.ReadIn{Fh: fh, Offset: offset}, func(fuse.DirEntry) bool { return true })
	}
	r.host.Memory().Add(7, int(r.host.Memory().Limit().PerUser))
	r.wantStatus("the first part", list(out.Fh, 0), fuse.OK)
	x := r.lock.handles.get(out.Fh).(*dirHandle).export(nil).Dir
	next := r.lock.handles.add(r.lock.directories.importDir(x, 7), 7)
	r.wantStatus("the rest", list(next, firstEntry), fuse.Status(syscall.ENOMEM))
	r.wantStatus("a new listing", list(next, 0), fuse.OK)
	r.lock.ReleaseDir(&fuse.ReleaseIn{Fh: next})
}

func TestDirectoryThatWasTooLargeIsNotMeasuredAgain(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "f")
	r.host.Memory().Add(7, int(r.host.Memory().Limit().PerUser))
	for _, view := range []*state.View{r.host.View(), nil} { // measuring the nil view would panic
		if r.lock.directories.chargeListing(&memory.Charge{UID: 7}, view, rootIno) == nil {
			t.Error("chargeListing succeeded for a user who is over the memory limit")
		}
		r.lock.directories.listingCopies.resetAt += time.Hour
	}
	if err := r.lock.directories.chargeListing(&memory.Charge{UID: 8}, r.host.View(), rootIno); err != nil {
		t.Errorf("chargeListing for another user: %v, want success", err)
	}
}

func TestMemoryLimitAllowsPageReadsButNotWaitingWrites(t *testing.T) {
	r := newRig(t)
	fh := r.open(r.lock, r.makeFile(r.lock, "f"), syscall.O_RDWR, 0, fuse.OK)
	r.write(r.lock, fh, 0, "value", 1, fuse.OK)
	r.flush(r.lock, fh, 1, fuse.OK)
	r.host.Memory().Add(0, int(r.host.Memory().Limit().Total))
	const refused = fuse.Status(syscall.ENOMEM)
	for flags, want := range map[uint32]fuse.Status{0: fuse.OK, fuse.READ_LOCKOWNER: refused} {
		_, st := r.lock.Read(nil, &fuse.ReadIn{Fh: fh, Size: 2, ReadFlags: flags}, make([]byte, 2))
		r.wantStatus("a partial read", st, want)
	}

	r.host.Memory().AddDebt(0, int(memory.MaxCredit))
	h, cancel := r.lock.handles.get(fh).(*handle), make(chan struct{})
	close(cancel)
	h.work.commitDoneCh = make(chan struct{})
	r.wantStatus("a write during a commit", h.parts.writer.lockToWrite(h, &fuse.InHeader{}, cancel, writebuffer.Writer{}), refused)
}
