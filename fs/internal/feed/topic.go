package feed

import (
	"bytes"
	"container/list"
	"fmt"
	"syscall"
	"unicode/utf8"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// Outcome says what has become of a lock request.
type Outcome uint8

const (
	Waiting Outcome = iota
	Granted
	Failed
	Lost
	Converted // a conversion has succeeded or failed
	Ready     // an event stream has something to read
)

// Status is the current state of a lock request.
type Status struct {
	Outcome    Outcome
	Errno      syscall.Errno // if Failed or Converted
	Conversion uint32        // if Converted
	Reason     string        // if Lost; empty if it is not known yet

	// These describe a lock that is held.
	Mode       queue.Mode
	Token      uint64
	ValueSize  int
	Value      []byte // to be sent with the grant if it is small; may be nil
	IsValid    bool   // the value is not marked invalid
	IsBlocking bool
}

// A Request is a lock request or an event stream that a feed can report on.
type Request interface {
	// FeedStatus is called with no mutex held, and must not block.
	FeedStatus() Status
}

// A Topic links a lock request to its feed.
type Topic struct {
	feed     *Feed
	tag      uint64
	request  Request
	position *list.Element // in feed.changed, or nil; guarded by feed.mu
	hasLeft  bool          // guarded by feed.mu
}

// Join makes the feed report on a request, under a tag that the program chose. The topic is charged
// to the feed's user until it leaves.
func (f *Feed) Join(tag uint64, request Request) *Topic {
	f.table.Host.Memory().Add(f.key.UID, topicBytes)
	t := &Topic{feed: f, tag: tag, request: request}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.topics[tag] = t
	return t
}

// Find returns the request that last joined under a tag, or nil if it has left.
func (f *Feed) Find(tag uint64) Request {
	f.mu.Lock()
	defer f.mu.Unlock()
	if t := f.topics[tag]; t != nil {
		return t.request
	}
	return nil
}

// NoteChange makes the feed's next read report the request's status.
func (t *Topic) NoteChange() {
	f := t.feed
	f.mu.Lock()
	if t.position == nil && !t.hasLeft {
		t.position = f.changed.PushBack(t)
	}
	f.mu.Unlock()
	f.wakeReader()
}

// Leave drops any unread change, and makes the feed ignore later ones.
func (t *Topic) Leave() {
	f := t.feed
	f.table.Host.Memory().Add(f.key.UID, -topicBytes)
	f.mu.Lock()
	defer f.mu.Unlock()
	t.hasLeft = true
	if f.topics[t.tag] == t {
		delete(f.topics, t.tag)
	}
	if t.position != nil {
		f.changed.Remove(t.position)
	}
}

// Export returns what the next daemon needs to make the request join its feed again. The ID is 0 if
// the feed was closed, because another feed may have taken its ID since.
func (t *Topic) Export() (feedID, tag uint64) {
	f := t.feed
	if f.table.Find(f.key) != f {
		return 0, 0
	}
	return f.key.ID, t.tag
}

func (t *Topic) appendLines(text []byte, room int) []byte {
	s := t.request.FeedStatus()
	valid := 0
	if s.IsValid {
		valid = 1
	}
	switch s.Outcome {
	case Granted:
		text = fmt.Appendf(text, "granted tag=%d token=%d size=%d valid=%d", t.tag, s.Token, s.ValueSize, valid)
		text = endWithValue(text, s.Value, room)
	case Converted:
		text = fmt.Appendf(text, "converted tag=%d id=%d errno=%d mode=%v token=%d size=%d valid=%d",
			t.tag, s.Conversion, int(s.Errno), s.Mode, s.Token, s.ValueSize, valid)
		text = endWithValue(text, s.Value, room)
	case Failed:
		text = fmt.Appendf(text, "failed tag=%d errno=%d\n", t.tag, int(s.Errno))
	case Lost:
		text = append(text, lostLine(t.tag, s.Reason, room)...)
	case Ready:
		text = fmt.Appendf(text, "ready tag=%d\n", t.tag)
	}
	if s.IsBlocking {
		text = fmt.Appendf(text, "blocking tag=%d\n", t.tag)
	}
	return text
}

// maxGrantValue is the size of the largest value that comes with a grant.
const maxGrantValue = 1024

// endWithValue ends the line of a grant, and adds the value if it is small and certain to fit.
func endWithValue(text, value []byte, room int) []byte {
	const field = " data="
	fits := maxTopicSize+len(field)+maxEscapedSize*len(value) <= room
	if len(value) > 0 && len(value) <= maxGrantValue && fits {
		text = notice.AppendEscaped(append(text, field...), string(value))
	}
	return append(text, '\n')
}

// lostLine returns a line of at most room bytes. It cuts the reason short if necessary.
func lostLine(tag uint64, reason string, room int) []byte {
	line := fmt.Appendf(nil, "lost tag=%d", tag)
	if reason != "" {
		line = append(line, " reason="...)
	}
	for reason != "" {
		_, size := utf8.DecodeRuneInString(reason)
		longer := notice.AppendEscaped(line, reason[:size])
		if len(longer) >= room {
			break
		}
		line = longer
		reason = reason[size:]
	}
	return append(line, '\n')
}

// HasSuccess reports whether the result of a read announces a grant, a conversion, or a value that
// was read or committed.
func HasSuccess(text []byte) bool { return bytes.Contains(text, []byte(" valid=")) }
