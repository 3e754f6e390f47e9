package pending

import (
	"iter"
	"slices"
	"time"
)

// Limits on the size of one log entry.
const (
	maxCommands = 1024
	maxBytes    = 512 << 10
)

// These constants limit the entries in flight, that is, proposed but not yet committed. An entry
// costs every host more than its commands do, so commands are batched. The more entries are in
// flight, the larger the next batch must be:
//
//   - A second entry needs at least as many waiting commands as there are in flight.
//   - To exceed usualEntries, an entry must be full (maxCommands).
//   - maxEntries is exceeded only by small entries on a slow disk (see below). More large entries
//     would delay session renewals, which go through the same log.
const (
	usualEntries = 2
	maxEntries   = 4
)

// On a slow disk, a command that waits here for its predecessors misses the leader's next batch, and
// so loses a whole sync. That costs more than an entry does, so a short queue may then have up
// to slowDiskEntries in flight. Such an extra entry needs only 1/slowDiskShare as many commands as
// there are in flight, and may have at most slowDiskBytes.
const (
	slowDiskEntries  = 8
	slowDiskShare    = 4
	slowDiskCommands = 256
	slowDiskBytes    = 16 << 10
)

// maxInFlightCommands limits the number of commands that are proposed but not yet applied. Without
// it, a host that is slow to apply entries would build up a backlog, which would delay its session
// renewals.
const maxInFlightCommands = maxEntries * maxCommands

// The backoff after a failed proposal starts at minPause and doubles up to maxPause.
const (
	minPause = 5 * time.Millisecond
	maxPause = 250 * time.Millisecond
)

// Queue holds the pending commands of one session, in sequence order.
type Queue[L any] struct {
	session      uint64
	next         uint64 // sequence number of the next command
	list         []*Command[L]
	sent         int  // how many commands at the start of list have been proposed
	entries      int  // entries in flight
	failed       bool // a proposal failed: resend everything once no entry is in flight
	isBackingOff bool
	backoff      time.Duration
	isDiskSlow   bool
}

// NewQueue returns an empty queue for a new session.
func NewQueue[L any](session uint64) *Queue[L] { return &Queue[L]{session: session, next: 1} }

// RestoreQueue returns a queue for a session that was handed over by the previous daemon. next is
// the next sequence number. The commands in list keep their sequence numbers, and are all proposed
// again.
func RestoreQueue[L any](session, next uint64, list []*Command[L]) *Queue[L] {
	return &Queue[L]{session: session, next: next, list: list}
}

// NextSeq returns the sequence number that the next added command will get.
func (q *Queue[L]) NextSeq() uint64 { return q.next }

// FirstUnproposedSeq returns the sequence number of the first command that has not been proposed
// yet, or NextSeq if all have.
func (q *Queue[L]) FirstUnproposedSeq() uint64 { return q.next - uint64(len(q.list)-q.sent) }

func (q *Queue[L]) Session() uint64 { return q.session }

// Len returns the number of pending commands.
func (q *Queue[L]) Len() int { return len(q.list) }

// All yields the pending commands in order.
func (q *Queue[L]) All() iter.Seq[*Command[L]] { return slices.Values(q.list) }

// First returns the oldest pending command, or nil if there is none.
func (q *Queue[L]) First() *Command[L] {
	if len(q.list) == 0 {
		return nil
	}
	return q.list[0]
}

// Find returns the pending command with the given sequence number, or nil if there is none.
func (q *Queue[L]) Find(seq uint64) *Command[L] {
	if len(q.list) == 0 || seq < q.list[0].Seq || seq-q.list[0].Seq >= uint64(len(q.list)) {
		return nil
	}
	return q.list[seq-q.list[0].Seq]
}

// Add assigns c the next sequence number and appends it to the queue.
func (q *Queue[L]) Add(c *Command[L]) {
	c.Seq = q.next
	q.next++
	q.list = append(q.list, c)
}

// Replace replaces the old command with c, which takes over its sequence number. It does nothing if
// the old command is not in the queue.
func (q *Queue[L]) Replace(old, c *Command[L]) {
	if i := slices.Index(q.list, old); i >= 0 {
		c.Seq = old.Seq
		q.list[i] = c
	}
}

// HasResult reports whether the result of the command with sequence number seq has arrived. It
// returns true if seq is 0.
func (q *Queue[L]) HasResult(seq uint64) bool { return len(q.list) == 0 || q.list[0].Seq > seq }

// TakeCompleted removes and returns the oldest command if its sequence number is seq. Otherwise it
// returns nil.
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
	waiting := len(q.list) - q.sent
	most := usualEntries
	switch {
	case waiting >= maxCommands:
		most = maxEntries
	case waiting < q.sent:
		most = 1
	}
	hasRoom := q.entries < most && q.sent < maxInFlightCommands
	awaitsRetry := q.failed || q.isBackingOff
	return waiting > 0 && !awaitsRetry && (hasRoom || q.hasRoomOnSlowDisk(waiting))
}

// SetDiskSlow tells the queue whether the log's disk is slow, which allows more entries in flight.
func (q *Queue[L]) SetDiskSlow(isSlow bool) { q.isDiskSlow = isSlow }

func (q *Queue[L]) hasRoomOnSlowDisk(waiting int) bool {
	if !q.isDiskSlow || q.entries >= slowDiskEntries || waiting*slowDiskShare < q.sent || len(q.list) > slowDiskCommands {
		return false
	}
	size := 0
	for _, c := range q.list[q.sent:] {
		size += c.size()
	}
	return size <= slowDiskBytes
}

// TakeForEntry returns the commands for the next entry. The caller must call EntryDone when the
// proposal of that entry finishes.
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

// EncodeEntry encodes commands, which must all have a Body, as a log entry at the given format
// level. It may be called concurrently with other methods.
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

// EntryDone records that a proposal has finished. err is non-nil unless the entry is known to be
// committed. If EntryDone returns a nonzero pause, the caller must wait that long and then call
// FinishBackoff, after which all pending commands are proposed again.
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

// FinishBackoff allows proposals again after the pause that EntryDone returned.
func (q *Queue[L]) FinishBackoff() { q.isBackingOff = false }

// ResendAll causes all pending commands to be proposed again, as soon as no entry is in flight.
func (q *Queue[L]) ResendAll() {
	if q.entries > 0 {
		q.failed = true
		return
	}
	q.failed, q.sent = false, 0
}
