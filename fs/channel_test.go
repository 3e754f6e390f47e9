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

// channelRig has a channel of feedUser, with the directory of a keyRig as number 1. The tests on a
// real mount are in tests/e2e/apps/channel_test.go.
type channelRig struct {
	keyRig
	requests uint64
}

func newChannelRig(t *testing.T) channelRig {
	r := channelRig{keyRig: newKeyRig(t)}
	r.requests = r.attach(r.dir, 1, 0)
	return r
}

func (r channelRig) attach(dir uint64, number int, want syscall.Errno) uint64 {
	r.tb.Helper()
	parent := r.lookup(r.lock, dir, fmt.Sprint(".lock@nl,feed=1,dir=", number))
	return r.open(r.lock, r.lookup(r.lock, parent, requestsName), syscall.O_WRONLY, feedUser, fuse.Status(want))
}

func (r channelRig) tryWrite(text string) (int, fuse.Status) {
	in := fuse.WriteIn{InHeader: header(0, feedUser), Fh: r.requests, Size: uint32(len(text))}
	n, st := r.lock.Write(nil, &in, []byte(text))
	return int(n), st
}

func (r channelRig) send(format string, args ...any) {
	r.tb.Helper()
	text := fmt.Sprintf(format, args...) + "\n"
	if n, st := r.tryWrite(text); n != len(text) {
		r.tb.Fatalf("write of %.80q = %d, %v", text, n, st)
	}
}

// ask sends lines, and compares the starts of the answers.
func (r channelRig) ask(lines string, answers ...string) {
	r.tb.Helper()
	r.send("%s", lines)
	r.wantFeedLines(r.feed, answers...)
}

// awaitLine reads the feed until a line starts with prefix, and returns all that it has read.
func (r channelRig) awaitLine(prefix string) string {
	r.tb.Helper()
	text := "\n"
	for start := time.Now(); !strings.Contains(text, "\n"+prefix); text += r.readFeed(r.feed) {
		if time.Since(start) > time.Minute {
			r.tb.Fatalf("the feed reported %q, want a line that begins with %q", text, prefix)
		}
	}
	return text
}

// closeAndCheck closes the channel, and checks that nothing is left of it.
func (r channelRig) closeAndCheck() {
	r.tb.Helper()
	r.release(r.lock, r.requests)
	r.release(r.lock, r.feed)
	r.lock.channels.stop()
	r.lock.backgroundOpens.running.Wait()
	r.lock.background.Wait()
	if count, bytes := r.lock.handles.len(), r.host.Memory().ByUser()[feedUser]; count != 0 || bytes != 0 {
		r.tb.Errorf("%d files and %d bytes are left after the channel's end", count, bytes)
	}
}

func failedLine(tag int, errno syscall.Errno) string {
	return fmt.Sprintf("failed tag=%d errno=%d", tag, errno)
}

func TestChannelKeepsTheOrderOfOneLocksRequests(t *testing.T) {
	r := newChannelRig(t)
	r.ask("lock tag=1 dir=1 name=a ex,create,keep", "granted tag=1 ")
	r.link.SetDeliveryPaused(true)
	r.send("set tag=1 id=1 data=one\nset tag=1 id=2 data=t\\040o\nget tag=1 id=3\nrelease tag=1") // it must not block
	r.link.SetDeliveryPaused(false)
	r.wantFeedLines(r.feed,
		"done tag=1 id=1 errno=0", "done tag=1 id=2 errno=0", `value tag=1 id=3 data=t\040o`, "done tag=1 id=3 errno=0 valid=1", "released tag=1 errno=0")

	r.send("lock tag=2 dir=1 name=a pr,create,keep")
	if got := r.awaitLine("granted tag=2 "); !strings.HasSuffix(got, ` size=3 valid=1 data=t\040o`+"\n") {
		t.Errorf("the grant is %q, want it to have the value", got)
	}
	r.closeAndCheck()
}

func TestChannelSplitsALongValueForAnyBuffer(t *testing.T) {
	r := newChannelRig(t)
	value := strings.Repeat(`\000x`, 1000)
	r.ask("lock tag=1 dir=1 name=a ex,create", "granted tag=1 ")
	r.ask("set tag=1 id=1 data="+value, "done tag=1 id=1 errno=0")
	r.send("get tag=1 id=2")
	got := strings.ReplaceAll(r.awaitLine("done"), "\nvalue tag=1 id=2 data=", "")
	if want := value + "\ndone tag=1 id=2 errno=0 valid=1\n"; got != want {
		t.Errorf("the pieces add up to %q, want %q", got, want)
	}
}

func TestChannelMarksAValueOnlyAfterUnfinishedWork(t *testing.T) {
	for ending, wantMark := range map[string]bool{"release tag=1": false, "release tag=1 invalid=1": true, "": true} {
		r := newChannelRig(t)
		r.ask("lock tag=1 dir=1 name=a ex,create,keep,ivclose", "granted tag=1 ")
		r.ask("set tag=1 id=1 data=x", "done tag=1 id=1 errno=0")
		if ending != "" {
			r.ask(ending, "released tag=1 errno=0")
		}
		r.closeAndCheck()
		if n := r.host.View().Lookup(r.dir, "a"); n.Invalid != wantMark {
			t.Errorf("after %q and the channel's end, the value is marked: %v, want %v", ending, n.Invalid, wantMark)
		}
	}
}

func TestChannelReportsALossBeforeTheFailureThatItCauses(t *testing.T) {
	r := newChannelRig(t)
	r.ask("lock tag=1 dir=1 name=a ex,create", "granted tag=1 ")
	r.link.SetPartitioned(true)
	r.clockAhead.Add(int64(time.Hour))
	r.send("set tag=1 id=1 data=x")
	if before, _, _ := strings.Cut(r.awaitLine("done tag=1 id=1 errno=5"), "done"); !strings.Contains(before, "lost tag=1") {
		t.Errorf("the feed reported %q before the failure, want the loss", before)
	}
	r.send("release tag=1")
	r.awaitLine("released tag=1 errno=5 reason=")
}

func TestChannelNeedsANewAttachmentAfterItsPathChanges(t *testing.T) {
	r := newChannelRig(t)
	rename := fuse.RenameIn{InHeader: header(rootIno, 0), Newdir: rootIno}
	r.wantStatus("rename", r.lock.Rename(nil, &rename, "keys", "moved"), fuse.OK)
	r.ask("lock tag=1 dir=1 name=a ex,create", failedLine(1, syscall.ENOENT))
	r.attach(rootIno, 1, syscall.EEXIST)
	r.release(r.lock, r.attach(r.dir, 2, 0))
	r.ask("lock tag=2 dir=2 name=a ex,create", "granted tag=2 ")

	chmod := fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{InHeader: header(rootIno, 0), Valid: fuse.FATTR_MODE, Mode: 0o700}}
	r.wantStatus("chmod", r.lock.SetAttr(nil, &chmod, &fuse.AttrOut{}), fuse.OK)
	r.ask("lock tag=3 dir=2 name=b ex,create", failedLine(3, syscall.ENOENT))
	r.ask("detach dir=2\nset tag=2 id=1 data=x", "done tag=2 id=1 errno=0")
	r.closeAndCheck()
}

func TestChannelStopsTakingRequestsUntilItsAnswersAreRead(t *testing.T) {
	r := newChannelRig(t)
	flood := strings.Repeat("x\n", 100_000)
	n, _ := r.tryWrite(flood)
	if bytes := r.host.Memory().ByUser()[feedUser]; n == 0 || n == len(flood) || bytes > 2<<20 {
		t.Fatalf("the write took %d of %d bytes, and the user is charged %d", n, len(flood), bytes)
	}
	if _, st := r.tryWrite(flood); st != fuse.EAGAIN {
		t.Fatalf("the next write = %v, want EAGAIN", st)
	}
	r.readFeed(r.feed)
	r.send("x")
	r.closeAndCheck()
}

func TestChannelTakesABurstWithinTheMemoryLimit(t *testing.T) {
	const count = 3 * maxLaneWidth / 2
	r := newChannelRig(t)
	ledger := r.host.Memory()
	ballast := int(ledger.Limit().PerUser) - count*backgroundOpenBytes/2
	ledger.Add(feedUser, ballast)

	r.link.SetDeliveryPaused(true)
	for tag := 1; tag <= count; tag++ {
		r.send("lock tag=%d dir=1 name=key%d ex,create", tag, tag)
	}
	r.link.SetDeliveryPaused(false)
	for granted := 0; granted < count; {
		text := r.readFeed(r.feed)
		if strings.Contains(text, "failed") {
			t.Fatalf("after %d grants, the feed reported %q", granted, text)
		}
		granted += strings.Count(text, "granted")
	}
	ledger.Add(feedUser, -ballast)
	r.closeAndCheck()
}

func TestChannelTimesOutARequestBehindABurst(t *testing.T) {
	r := newChannelRig(t)
	r.link.SetDeliveryPaused(true)
	for tag := 1; tag <= maxLaneWidth; tag++ {
		r.send("lock tag=%d dir=1 name=key%d ex,create", tag, tag)
	}
	r.ask("lock tag=9999 dir=1 name=late ex,create,wait=10ms", failedLine(9999, syscall.ETIMEDOUT))
	r.link.SetDeliveryPaused(false)
	r.closeAndCheck()
}

func TestChannelRefusesWhatAnAliasCouldNotAsk(t *testing.T) {
	r := newChannelRig(t)
	longName := strings.Repeat("n", int(r.host.View().Limits().NameLen)+1)
	r.ask("lock tag=1 dir=1 name="+longName+" ex,create", failedLine(1, syscall.ENAMETOOLONG))
	r.ask("lock tag=2 dir=1 name=a ex,create", "granted tag=2 ")
	r.ask("lock tag=3 dir=1 name=a ex,create,nodlckwt\nconvert tag=3 id=1 pr", fmt.Sprintf("converted tag=3 id=1 errno=%d", syscall.EAGAIN))

	parent := r.lookup(r.lock, r.dir, ".lock@nl,feed=1,dir=2")
	r.open(r.lock, r.lookup(r.lock, parent, requestsName), syscall.O_ACCMODE, feedUser, fuse.EINVAL)
	r.closeAndCheck()
}

func TestChannelHasNoLocksWithoutADescriptorForRequests(t *testing.T) {
	r := newChannelRig(t)
	r.release(r.lock, r.requests)
	r.requests = r.attach(r.dir, 2, 0)
	r.ask("lock tag=1 dir=1 name=a ex,create", "granted tag=1 ")
	r.release(r.lock, r.requests)
	if count := r.lock.handles.len(); count != 1 {
		t.Errorf("%d files are open, want only the feed", count)
	}
	r.attach(r.dir, 3, syscall.ENXIO)
}

// FuzzChannel checks that no input touches a lock that it does not name, or leaves anything behind.
func FuzzChannel(f *testing.F) {
	const keptTag = "7391"
	f.Add("lock tag=1 dir=1 name=b ex,create\nconvert tag=1 id=1 pr\ncancel tag=1\nget tag=1 id=2\nset tag=1 id=3 data=x\nrelease tag=1\n")
	f.Add("lock tag=1 dir=1 name=a ex,create\nlock tag=1 dir=1 name=b ex,create\nlock tag=2 dir=1 name=.lock ex\nrelease tag=1 invalid=1\n")
	f.Add("lock tag=1 dir=1 name=b ex\nlock tag=2 dir=1 name=b@ex ex,create\n\n\x00\nthread\ndetach dir=1\nrelease tag=")
	f.Add("set tag=1 id=1 data=" + strings.Repeat("x", feed.FreeAnswerBytes))
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, keptTag) {
			return
		}
		r := newChannelRig(t)
		r.ask("lock tag="+keptTag+" dir=1 name=a ex,create", "granted tag="+keptTag)
		for text += "\nlock tag=" + keptTag + " dir=1 name=c ex,create\nset tag=" + keptTag + " id=1 data=kept\n"; text != ""; {
			n, _ := r.tryWrite(text)
			if text = text[n:]; text != "" {
				r.readFeed(r.feed)
			}
		}
		r.awaitLine("done tag=" + keptTag + " id=1 errno=0")
		r.wantValue(r.host.View().Lookup(r.dir, "a").Ino, "kept")
		r.closeAndCheck()
	})
}
