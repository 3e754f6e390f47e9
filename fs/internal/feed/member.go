package feed

import (
	"bytes"
	"container/list"
	"fmt"
	"syscall"
)

// Outcome says what has become of a lock request.
type Outcome uint8

const (
	Waiting Outcome = iota
	Granted
	Failed
	Lost
)

// Status is the current state of a lock request.
type Status struct {
	Outcome   Outcome
	Token     uint64        // if Granted
	ValueSize int           // if Granted
	IsValid   bool          // if Granted: the value is not marked invalid
	Errno     syscall.Errno // if Failed
}

// A Request is a lock request that a feed can report on.
type Request interface {
	// FeedStatus is called with no mutex held, and must not block.
	FeedStatus() Status
}

// A Member links a lock request to its feed.
type Member struct {
	feed     *Feed
	tag      uint64
	request  Request
	position *list.Element // in feed.changed, or nil; guarded by feed.mu
	hasLeft  bool          // guarded by feed.mu
}

// Join makes the feed report on a request, under a tag that the program chose. The member is charged
// to the feed's user until it leaves.
func (f *Feed) Join(tag uint64, request Request) *Member {
	f.table.Host.Memory().Add(f.key.UID, memberBytes)
	return &Member{feed: f, tag: tag, request: request}
}

// NoteChange makes the feed's next read report the request's status.
func (m *Member) NoteChange() {
	f := m.feed
	f.mu.Lock()
	if m.position == nil && !m.hasLeft {
		m.position = f.changed.PushBack(m)
	}
	f.mu.Unlock()

	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// Leave drops any unread change, and makes the feed ignore later ones.
func (m *Member) Leave() {
	f := m.feed
	f.table.Host.Memory().Add(f.key.UID, -memberBytes)
	f.mu.Lock()
	defer f.mu.Unlock()
	m.hasLeft = true
	if m.position != nil {
		f.changed.Remove(m.position)
	}
}

// Export returns what the next daemon needs to make the request join its feed again. The ID is 0 if
// the feed was closed, because another feed may have taken its ID since.
func (m *Member) Export() (feedID, tag uint64) {
	f := m.feed
	if f.table.Find(f.key) != f {
		return 0, 0
	}
	return f.key.ID, m.tag
}

func (m *Member) appendLine(text []byte) []byte {
	switch s := m.request.FeedStatus(); s.Outcome {
	case Granted:
		valid := 0
		if s.IsValid {
			valid = 1
		}
		return fmt.Appendf(text, "granted tag=%d token=%d size=%d valid=%d\n", m.tag, s.Token, s.ValueSize, valid)
	case Failed:
		return fmt.Appendf(text, "failed tag=%d errno=%d\n", m.tag, int(s.Errno))
	case Lost:
		return fmt.Appendf(text, "lost tag=%d\n", m.tag)
	default:
		return text
	}
}

// HasGrant reports whether the result of a read announces a grant.
func HasGrant(text []byte) bool { return bytes.Contains(text, []byte("\ngranted ")) }
