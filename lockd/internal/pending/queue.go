package pending

import (
	"iter"
	"slices"
	"time"
)

// Limits of one entry.
const (
	maxCommands = 1024
	maxBytes    = 512 << 10
)

// Limits of the entries under way: those that are proposed, and that no majority has stored yet. An
// entry costs every host more than the commands in it, so commands are gathered. While one entry is
// under way, the next is proposed once as many commands wait as are under way. While usualEntries
// are under way, the next is proposed once maxCommands wait. There are never more than maxEntries,
// since renewals of sessions go through the same log.
const (
	usualEntries = 2
	maxEntries   = 4
)

// maxInFlightCommands is the number of proposed commands from which on the next entry waits for answers.
// A host may apply entries more slowly than a majority stores them, and its renewals wait behind
// them.
const maxInFlightCommands = maxEntries * maxCommands

// The pause after a failed proposal doubles from the first to the second.
const (
	minPause = 5 * time.Millisecond
	maxPause = 250 * time.Millisecond
)

// Queue holds the unanswered commands of one session in the order of their numbers.
type Queue[L any] struct {
	session      uint64
	next         uint64 // number of the next command
	list         []*Command[L]
	sent         int  // how many commands at the start of the list are proposed
	entries      int  // entries under way
	failed       bool // one of them failed: propose all again once none is under way
	isBackingOff bool
	backoff      time.Duration
}

// NewQueue returns the empty queue of a new session.
func NewQueue[L any](session uint64) *Queue[L] { return &Queue[L]{session: session, next: 1} }

// RestoreQueue returns a queue for a session that another run of the daemon began. next is the
// number of the next command. The commands in the list have their numbers, and are all proposed
// again.
func RestoreQueue[L any](session, next uint64, list []*Command[L]) *Queue[L] {
	return &Queue[L]{session: session, next: next, list: list}
}

// NextSeq returns the number of the next command.
func (q *Queue[L]) NextSeq() uint64 { return q.next }

// FirstUnproposedSeq returns the number of the first command that is not proposed yet, or Next if there
// is none.
func (q *Queue[L]) FirstUnproposedSeq() uint64 { return q.next - uint64(len(q.list)-q.sent) }

// Session returns the session to which the queue belongs.
func (q *Queue[L]) Session() uint64 { return q.session }

// Len returns the number of unanswered commands.
func (q *Queue[L]) Len() int { return len(q.list) }

// All yields the unanswered commands in order.
func (q *Queue[L]) All() iter.Seq[*Command[L]] { return slices.Values(q.list) }

// First returns the command that is answered next, nil if there is none.
func (q *Queue[L]) First() *Command[L] {
	if len(q.list) == 0 {
		return nil
	}
	return q.list[0]
}

// Find returns the unanswered command with a number, nil if there is none.
func (q *Queue[L]) Find(seq uint64) *Command[L] {
	if len(q.list) == 0 || seq < q.list[0].Seq || seq-q.list[0].Seq >= uint64(len(q.list)) {
		return nil
	}
	return q.list[seq-q.list[0].Seq]
}

// Add gives a command its number and appends it.
func (q *Queue[L]) Add(c *Command[L]) {
	c.Seq = q.next
	q.next++
	q.list = append(q.list, c)
}

// Replace puts another command in the place of an unanswered one, with the same number. It does
// nothing if old is not in the queue.
func (q *Queue[L]) Replace(old, c *Command[L]) {
	if i := slices.Index(q.list, old); i >= 0 {
		c.Seq = old.Seq
		q.list[i] = c
	}
}

// HasResult reports whether the command with a number has been answered. For the number 0 it
// returns true.
func (q *Queue[L]) HasResult(seq uint64) bool { return len(q.list) == 0 || q.list[0].Seq > seq }

// TakeCompleted removes and returns the first command if it has this number, else it returns nil.
func (q *Queue[L]) TakeCompleted(seq uint64) *Command[L] {
	if len(q.list) == 0 || q.list[0].Seq != seq {
		return nil
	}
	c := q.list[0]
	q.list[0] = nil
	q.list = q.list[1:]
	if q.sent > 0 {
		q.sent--
	}
	return c
}

// Clear removes all commands.
func (q *Queue[L]) Clear() { q.list, q.sent = nil, 0 }

// CanPropose reports whether an entry may be proposed now.
func (q *Queue[L]) CanPropose() bool {
	waiting, most := len(q.list)-q.sent, usualEntries
	switch {
	case waiting >= maxCommands:
		most = maxEntries
	case waiting < q.sent:
		most = 1
	}
	return waiting > 0 && q.entries < most && q.sent < maxInFlightCommands && !q.failed && !q.isBackingOff
}

// TakeForEntry returns the commands for the next entry. EntryDone must be called when the proposal
// of that entry has ended.
func (q *Queue[L]) TakeForEntry() (commands []*Command[L]) {
	size := 0
	for q.sent < len(q.list) && len(commands) < maxCommands {
		c := q.list[q.sent]
		if size += c.size() + commandOverhead; (size > maxBytes || c.StartsEntry) && len(commands) > 0 {
			break
		}
		commands = append(commands, c)
		q.sent++
	}
	q.entries++
	return commands
}

// EncodeEntry encodes commands that all have a Body, for a cluster of a format level. It may be
// called while other goroutines use the queue.
func (q *Queue[L]) EncodeEntry(commands []*Command[L], level uint32) []byte {
	size := 2 + commandOverhead
	for _, c := range commands {
		size += len(c.Body) + commandOverhead
	}
	entry := appendEntryStart(make([]byte, 0, size), level)
	for _, c := range commands {
		entry = appendCommand(entry, q.session, c.Seq, c.Body)
	}
	return entry
}

// EntryDone notes that the proposal of an entry has ended, with an error if it is not known that a
// majority has stored the entry. If it returns a pause, the caller must call EndPause after it:
// then all unanswered commands are proposed again.
func (q *Queue[L]) EntryDone(err error) (pause time.Duration) {
	q.entries--
	switch {
	case err != nil:
		q.failed = true
	case !q.failed:
		q.backoff = 0
	}
	if !q.failed || q.entries > 0 || q.isBackingOff {
		return 0
	}
	q.failed, q.sent = false, 0
	q.backoff = min(max(2*q.backoff, minPause), maxPause)
	q.isBackingOff = true
	return q.backoff
}

// FinishBackoff ends the pause after a failure.
func (q *Queue[L]) FinishBackoff() { q.isBackingOff = false }

// ResendAll has all unanswered commands proposed again, as soon as no entry is under way.
func (q *Queue[L]) ResendAll() {
	if q.entries > 0 {
		q.failed = true
		return
	}
	q.failed, q.sent = false, 0
}
