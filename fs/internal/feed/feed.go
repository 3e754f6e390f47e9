// Package feed implements feeds. A feed is an open file that reports the host's lease and the
// outcome of many lock requests, so that a program without poll(2) and ioctl(2) can wait for all of
// them in one read(2). The manual's protocol.md describes the format.
//
// A feed queues no events. It only remembers which of its topics have changed, and asks for their
// state when it is read. So it cannot overflow, and after a reload it simply reports all of them
// again. The exception is the answers of a channel, which are limited; see answer.go.
package feed

import (
	"container/list"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/quota"
)

const (
	// MinReadSize is the smallest buffer that a read accepts. It fits the lease and one topic.
	MinReadSize  = 256
	maxTopicSize = 160 // of one topic's lines, unless there is room for a longer reason

	// A read returns after maxReadTime even if nothing has changed. With a short session TTL it
	// returns sooner, so that its program's view of the lease stays current.
	maxReadTime = 250 * time.Millisecond
	readsPerTTL = 40

	feedBytes  = 576 // the client memory of a feed
	topicBytes = 160 // and of each of its topics
)

// A Feed is an open name@events,feed=ID. It implements virtualfile.File.
type Feed struct {
	table *Table
	key   Key
	wake  chan struct{} // receives a value when a topic changes

	waitLimit *quota.Limit // nil unless max-user-waiters applies to the user
	wasRead   atomic.Bool

	mu          sync.Mutex
	changed     list.List         // of *Topic and *Answer, oldest first
	topics      map[uint64]*Topic // by tag
	answerBytes int               // the client memory of the answers in changed
	delivery    delivery
	isEnded     bool
}

// ID returns the number that the feed's program chose for it.
func (f *Feed) ID() uint64 { return f.key.ID }

// Read waits briefly for a change, and returns the lease and as many changes as fit in buf.
func (f *Feed) Read(c *lockd.Call, _ uint64, buf []byte) (int, syscall.Errno) {
	if len(buf) < MinReadSize {
		return 0, syscall.EINVAL
	}
	f.confirmDelivery()

	// A program must learn of its user's limit before a burst of requests can use it up.
	isLimitUnreported := f.waitLimit != nil && !f.wasRead.Swap(true)
	if !isLimitUnreported {
		f.awaitChange(c)
	}
	if f.IsEnded() {
		return 0, 0
	}

	// Read the lease before the locks. In the opposite order, it could belong to a newer session.
	text := f.appendLease(buf[:0])
	for len(buf)-len(text) >= maxTopicSize {
		next := f.takeChanged(len(buf) - len(text))
		if next == nil {
			break
		}
		text = next.appendLines(text, len(buf)-len(text))
	}
	return len(text), 0
}

// awaitChange returns once a topic has changed, the time is up, or the caller is interrupted. An
// interrupt is not an error, because there is always the lease to report.
func (f *Feed) awaitChange(c *lockd.Call) {
	if f.hasChanges() {
		return
	}
	timer := time.NewTimer(min(maxReadTime, f.table.Host.SessionTTL()/readsPerTTL))
	defer timer.Stop()

	setIdle := c.IdleFunc()
	setIdle(true)
	defer c.Proceed()
	defer setIdle(false)
	c.ParkOnce()

	for !f.hasChanges() {
		select {
		case <-f.wake:
		case <-timer.C:
			return
		case <-c.Cancel:
			return
		}
	}
}

func (f *Feed) hasChanges() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed.Len() > 0 || f.isEnded
}

// A report is a *Topic or an *Answer.
type report interface {
	// appendLines adds at most room bytes, which must be at least maxTopicSize.
	appendLines(text []byte, room int) []byte
}

// takeChanged returns the oldest report, or nil. Of a long answer, it takes what fits into room.
func (f *Feed) takeChanged(room int) report {
	f.mu.Lock()
	defer f.mu.Unlock()
	first := f.changed.Front()
	if first == nil {
		return nil
	}
	topic, isTopic := first.Value.(*Topic)
	if !isTopic {
		return f.takeAnswer(first, room)
	}
	f.changed.Remove(first)
	topic.position = nil
	return topic
}

func (f *Feed) wakeReader() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

func (f *Feed) appendLease(text []byte) []byte {
	host := f.table.Host
	draining := 0
	if host.RefusesNewcomers() {
		draining = 1
	}
	text = fmt.Appendf(text, "lease left=%d ttl=%d draining=%d",
		host.LeaseLeft().Milliseconds(), host.SessionTTL().Milliseconds(), draining)
	if f.table.IsLinearizable {
		text = append(text, " linearizable=1"...)
	}
	if f.waitLimit != nil {
		text = fmt.Appendf(text, " spare=%d", f.countSpareWaiters())
	}
	return append(text, '\n')
}

// Poll always reports the feed as readable. A program that can poll has no need for a feed.
func (f *Feed) Poll(uint64, uint32) uint32 { return conn.PollReadable }

// Release closes the feed. Its topics keep their locks.
func (f *Feed) Release() {
	f.End()
	f.table.remove(f.key)
}

func (f *Feed) FixedBytes() int { return feedBytes }
