package fs

import (
	"cmp"
	"fmt"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/fs/internal/requestline"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
)

// A requestFile is an open descriptor for a channel's requests.
type requestFile struct {
	writeOnlyFile
	channels *channels
	channel  *channel // nil if it had ended before the last reload

	mu     sync.Mutex // the kernel sends one WRITE at a time, so nobody waits for it
	lines  requestline.Splitter
	charge memory.Charge // for lines
}

func (t *channels) newRequestFile(ch *channel, uid uint32) *requestFile {
	return &requestFile{writeOnlyFile: writeOnlyFile{t.freshness}, channels: t, channel: ch, charge: memory.Charge{UID: uid}}
}

// write makes the requests in data, and returns how many bytes it has consumed. Like a write to a
// non-blocking pipe, it stops early if the program has too many unread answers.
func (r *requestFile) write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	c := r.channels.channelCall(&in.InHeader)
	ch := r.channel
	if errno := ch.checkSender(c.PID); errno != 0 {
		return 0, fuse.Status(errno)
	}

	rest := data
	for len(rest) > 0 && ch.feed.HasRoomForAnswers() {
		line, after, isComplete := r.takeLine(rest)
		if isComplete {
			ch.handleLine(c, line)
		}
		rest = after
	}
	if len(rest) > 0 && len(rest) == len(data) {
		return 0, fuse.EAGAIN
	}
	return uint32(len(data) - len(rest)), fuse.OK
}

func (r *requestFile) takeLine(data []byte) (_ requestline.Line, rest []byte, isComplete bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	line, rest, isComplete := r.lines.Next(data, r.admitLine)
	r.channels.host.Memory().Set(&r.charge, cap(r.lines.Start))
	return line, rest, isComplete
}

// admitLine decides whether an unfinished line may grow. The caller must hold mu.
func (r *requestFile) admitLine(size int) syscall.Errno {
	const escapedSize, otherFieldsSize = len(`\000`), 2048
	if size > escapedSize*int(r.channels.host.View().Limits().ValueLen)+otherFieldsSize {
		return syscall.EFBIG
	}
	return errno(r.channels.host.Memory().TrySet(&r.charge, size), treeCall)
}

func (r *requestFile) flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	r.channel.noteClose(r.channels.call(&in.InHeader, cancel))
	return fuse.OK
}

// release drops an unfinished line.
func (r *requestFile) release(uint64) {
	r.channels.host.Memory().Set(&r.charge, 0)
	r.channel.countDescriptor(-1)
}

func (r *requestFile) fixedBytes() int { return fileBytes }

// handleLine makes one request. It never waits for the cluster.
func (ch *channel) handleLine(c *lockd.Call, line requestline.Line) {
	if len(line.Text) == 0 && line.Refusal == 0 {
		return
	}
	r, errno := requestline.Parse(line.Text)
	errno = cmp.Or(line.Refusal, errno)
	if errno != 0 && !ch.canAnswerByTag(r) {
		ch.reportBadLine(line.Text, errno)
		return
	}

	switch {
	case errno != 0:
	case r.Verb == requestline.Lock:
		errno = ch.startLock(c, r)
	case r.Verb == requestline.Detach:
		ch.detach(r.Dir)
	case r.Verb == requestline.Thread:
		ch.bindToThread(c.PID)
	default:
		errno = ch.submit(c, r)
	}
	if r.Verb == requestline.Set && (errno == syscall.EFBIG || errno == syscall.ENOMEM) {
		ch.noteRefusedSet(r.Tag)
	}
	if errno == errTagInUse {
		ch.reportBadLine(line.Text, syscall.EEXIST)
	} else if errno != 0 {
		ch.answerFailure(r, errno)
	}
}

// canAnswerByTag reports whether the refusal of a malformed request could be mistaken for nothing else.
func (ch *channel) canAnswerByTag(r requestline.Request) bool {
	switch r.Verb {
	case requestline.Lock:
		return r.Tag != 0 && !ch.hasTag(r.Tag)
	case requestline.Convert, requestline.Get, requestline.Set:
		return r.Tag != 0 && r.ID != 0
	}
	return false
}

func (ch *channel) reportBadLine(text []byte, errno syscall.Errno) {
	const maxQuoteSize = 64
	quote := append([]byte(nil), text[:min(len(text), maxQuoteSize)]...)
	ch.feed.Answer(feed.Answer{Head: fmt.Sprintf("error errno=%d line=", errno), Tail: quote, IsTailOptional: true})
}

// answerFailure reports that a request has failed. A failure to cancel needs no answer.
func (ch *channel) answerFailure(r requestline.Request, errno syscall.Errno) {
	switch r.Verb {
	case requestline.Lock:
		ch.answer("failed tag=%d errno=%d", r.Tag, errno)
	case requestline.Convert:
		ch.answer("converted tag=%d id=%d errno=%d", r.Tag, r.ID, errno)
	case requestline.Get, requestline.Set:
		ch.answer("done tag=%d id=%d errno=%d", r.Tag, r.ID, errno)
	case requestline.Release:
		ch.answer("released tag=%d errno=%d", r.Tag, errno)
	}
}

func (ch *channel) answer(format string, args ...any) {
	ch.feed.Answer(feed.Answer{Head: fmt.Sprintf(format, args...)})
}
