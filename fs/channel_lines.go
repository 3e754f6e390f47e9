package fs

import (
	"cmp"
	"fmt"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/fs/internal/requestline"
	"github.com/lockfs/lockfs/lockd"
)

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
