package state

import (
	"fmt"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The state does not track individual process locks, and most events on them produce no log entry.
// A host that wants notices about locks on other hosts subscribes with the Watch command. The host
// that has the lock then sends its notices through the log with the Tell command, so that every
// host sees them in the same order relative to all other events.

// Event is the kind of a notice in a [NoticeRelayed] change.
type Event uint8

const (
	EventGranted Event = iota + 1
	EventConverted
	EventReleased
	EventLost
	EventBlocking
	EventOverflow // a number of notices were dropped, because there were too many
	numEvents
)

var eventNames = [numEvents]string{
	EventGranted: "granted", EventConverted: "converted", EventReleased: "released", EventLost: "lost",
	EventBlocking: "blocking", EventOverflow: "dropped",
}

func (e Event) String() string {
	if e < numEvents && eventNames[e] != "" {
		return eventNames[e]
	}
	return fmt.Sprintf("event %d", uint8(e))
}

// Limits on the size of the commands that relay notices between hosts. A Watch command lists at
// most MaxWatches resources, and a Tell command carries at most MaxNotices notices.
const (
	MaxWatches = 64
	MaxNotices = 1024
)

// setWatches records the resources for which a session's host wants notices.
func (s *State) setWatches(op *statepb.Watch, done *Change) {
	if !validWatches(op.Inos) {
		done.Code = Invalid
		return
	}
	s.writableSession(done.Session).Watches = slices.Clone(op.Inos)
	s.changedParts |= partRest
	s.emit(Change{Kind: WatchesSet, Session: done.Session})
}

// validWatches reports whether a list of watched inode numbers is valid. It must be strictly
// ascending, must not contain 0, and may have at most MaxWatches elements.
func validWatches(inos []uint64) bool {
	for i, ino := range inos {
		if ino == 0 || (i > 0 && inos[i-1] >= ino) {
			return false
		}
	}
	return len(inos) <= MaxWatches
}

// relayNotices emits the notices that a host sent about its processes' locks. If any are invalid,
// it skips them and the command's result is Invalid.
func (s *State) relayNotices(op *statepb.Tell, done *Change) {
	if len(op.Told) > MaxNotices {
		done.Code = Invalid
		return
	}
	if op.Lost > 0 {
		s.emit(Change{Kind: NoticeRelayed, Event: EventOverflow, Session: done.Session, ID: op.Lost})
	}
	for _, t := range op.Told {
		c, ok := parseNotice(t)
		if !ok {
			done.Code = Invalid
			continue
		}
		c.Session = done.Session
		s.emit(c)
	}
}

// parseNotice converts a notice from a Tell command to a Change, and reports whether it is valid.
func parseNotice(t *statepb.Told) (Change, bool) {
	c := Change{
		Kind: NoticeRelayed, Event: Event(min(t.Event, 255)), Ino: t.Ino, Mode: queue.Mode(min(t.Mode, 255)), Token: t.Token,
		PID: t.Pid, Name: string(t.Comm), Wanted: queue.Mode(min(t.Wanted, 255)), Host: string(t.Host), NewName: string(t.Reason),
	}
	isValid := isValidNotice(&c)
	return c, isValid
}

func isValidNotice(c *Change) bool {
	if c.Event < EventGranted || c.Event > EventBlocking || c.Ino == 0 {
		return false
	}
	if !c.Mode.Valid() || c.Wanted > queue.EX {
		return false
	}
	hasWantedMode := c.Wanted != queue.None
	if hasWantedMode != (c.Event == EventBlocking) {
		return false
	}
	return len(c.Name) <= maxComm && len(c.Host) <= maxNameLen && len(c.NewName) <= maxNameLen
}
