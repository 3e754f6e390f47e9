package follow

import (
	"bytes"
	"strconv"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
)

// An item is what a stream lists under a name.
type item struct {
	value  []byte
	holder lockd.MemberProcess // zero in a list of values
	isLock bool                // the holder is no registered member, so an outage ends it
}

// A list has the items that a reader has been sent, and produces the lines that update them. It has
// no clock of its own.
//
// A registered member stays in the replicated state through an outage. A member that is only the
// holder of a lock does not: it loses the lock, and needs a moment to return. So after an outage, the
// list keeps such a member for a while if it is missing. One that still has its old token is not
// safe yet, because its host's former session may be about to end. Only a new token shows that it is
// back.
type list struct {
	entries map[string]*entry
	bytes   int // of all entries' lines
}

type entry struct {
	item
	lineSize  int
	keepUntil time.Duration
	isMissing bool
}

// expectAbsences makes the list keep the present locks until the given time, should they end.
// Holders also step down at the mere risk of an outage. That can recur for as long as a disk is slow,
// so only an outage gives more time to one that is already missing.
func (l *list) expectAbsences(until time.Duration, isAfterOutage bool) {
	for _, e := range l.entries {
		if e.isLock && (isAfterOutage || !e.isMissing) {
			e.keepUntil = until
		}
	}
}

// update appends the line, if any, that makes the reader's map have it under name. A nil item means
// that there is none. isKept reports that a missing one stays for now.
func (l *list) update(text []byte, name string, it *item, now time.Duration) (_ []byte, isKept bool) {
	old := l.entries[name]
	switch {
	case it != nil:
	case old == nil:
		return text, false
	case now < old.keepUntil:
		old.isMissing = true
		return text, true
	default:
		l.remove(name)
		return append(notice.AppendEscaped(append(text, "gone name="...), name), '\n'), false
	}

	if old != nil && old.holder == it.holder && bytes.Equal(old.value, it.value) {
		old.item = *it // lets go of a value that the state has replaced
		old.isMissing = false
		return text, false
	}

	start := len(text)
	text = it.appendLine(text, name)
	e := &entry{item: *it, lineSize: len(text) - start}
	if old != nil && old.holder.Token == it.holder.Token {
		e.keepUntil = old.keepUntil
	}
	l.remove(name)
	l.entries[name] = e
	l.bytes += e.lineSize
	return text, false
}

func (l *list) remove(name string) {
	if e := l.entries[name]; e != nil {
		l.bytes -= e.lineSize
		delete(l.entries, name)
	}
}

func (it *item) appendLine(text []byte, name string) []byte {
	text = notice.AppendEscaped(append(text, "value name="...), name)
	if it.holder.Token != 0 {
		text = notice.AppendEscaped(append(text, " host="...), it.holder.Host)
		text = strconv.AppendUint(append(text, " pid="...), uint64(it.holder.PID), 10)
		text = strconv.AppendUint(append(text, " token="...), it.holder.Token, 10)
	}
	if it.holder.IsAway {
		text = append(text, " away=1"...)
	}
	text = notice.AppendEscaped(append(text, " data="...), string(it.value))
	return append(text, '\n')
}
