package feed

import (
	"container/list"

	"github.com/lockfs/lockfs/lockd/notice"
)

const (
	// FreeAnswerBytes is how much client memory a feed's unread answers may always take, so that a
	// user at the memory limit can still release locks. Otherwise maxAnswerBytes applies.
	FreeAnswerBytes = 16 << 10
	maxAnswerBytes  = 1 << 20

	answerOverhead = 128
	maxEscapedSize = len(`\000`) // of one byte
)

// An Answer is a line that is reported once, in response to a request on a channel. Its fields are
// exported because it is handed over in a reload.
type Answer struct {
	Head string // without a newline, and well below maxTopicSize
	Tail []byte // follows Head, escaped; it must not be modified
	// IsTailOptional drops what does not fit into one read. Otherwise the rest follows in further
	// lines with the same Head.
	IsTailOptional bool
}

func (a *Answer) size() int { return answerOverhead + len(a.Head) + len(a.Tail) }

func (a *Answer) appendLines(text []byte, _ int) []byte {
	text = append(text, a.Head...)
	return append(notice.AppendEscaped(text, string(a.Tail)), '\n')
}

// Answer queues an answer behind all changes so far, and charges it to the feed's user.
func (f *Feed) Answer(a Answer) {
	f.mu.Lock()
	f.queueAnswer(&a)
	f.mu.Unlock()
	f.wakeReader()
}

// queueAnswer drops the answer if the feed has ended. The caller must hold mu.
func (f *Feed) queueAnswer(a *Answer) {
	if !f.isEnded {
		f.changed.PushBack(a)
		f.chargeAnswers(a.size())
	}
}

// HasRoomForAnswers returns false if the program must read before it makes another request.
func (f *Feed) HasRoomForAnswers() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.answerBytes < FreeAnswerBytes {
		return true
	}
	return f.answerBytes < maxAnswerBytes && f.table.Host.Memory().Check(f.key.UID, answerOverhead) == nil
}

// takeAnswer removes as much of an answer as fits into room. The caller must hold mu.
func (f *Feed) takeAnswer(position *list.Element, room int) *Answer {
	f.delivery.isUnconfirmed = true
	a := position.Value.(*Answer)
	count := min(len(a.Tail), (room-len(a.Head)-1)/maxEscapedSize)
	part := &Answer{Head: a.Head, Tail: a.Tail[:count]}
	if count == len(a.Tail) || a.IsTailOptional {
		f.changed.Remove(position)
		f.chargeAnswers(-a.size())
	} else {
		a.Tail = a.Tail[count:]
		f.chargeAnswers(-count)
	}
	return part
}

// chargeAnswers counts a change in the size of the answers. The caller must hold mu.
func (f *Feed) chargeAnswers(bytes int) {
	f.answerBytes += bytes
	f.table.Host.Memory().Add(f.key.UID, bytes)
}

// End drops the unread answers, and makes every read return the end of the file.
func (f *Feed) End() {
	f.mu.Lock()
	f.isEnded = true
	for position := f.changed.Front(); position != nil; {
		next := position.Next()
		if _, isAnswer := position.Value.(*Answer); isAnswer {
			f.changed.Remove(position)
		}
		position = next
	}
	f.chargeAnswers(-f.answerBytes)
	f.checkDelivery()
	f.mu.Unlock()
	f.wakeReader()
}

func (f *Feed) IsEnded() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.isEnded
}

// UnreadAnswers returns the answers that the next daemon must queue again.
func (f *Feed) UnreadAnswers() (answers []Answer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for position := f.changed.Front(); position != nil; position = position.Next() {
		if a, isAnswer := position.Value.(*Answer); isAnswer {
			answers = append(answers, *a)
		}
	}
	return answers
}
