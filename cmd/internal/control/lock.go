package control

import (
	"strconv"
	"strings"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A Lock is one entry of .lockfs/held or .lockfs/waiting.
type Lock struct {
	Path          string // the resource's path in the tree, starting with "/"
	QueuePosition int    // starts at 1; 0 for a held lock
	Mode          queue.Mode
	Range         string // for a byte-range lock, such as "0-99" or "100-"; otherwise empty
	Host          string
	PID           int
	// PseudoPID identifies a process whose PID is reported as 0, because it is in a different PID
	// namespace than the daemon. For other processes, PseudoPID is empty.
	PseudoPID string
	UID       string    // user ID of the process; empty if unknown
	Since     time.Time // when the lock was granted or, if it is waiting, requested
	Fields    Fields    // contents of the entry

	dir, name string // the entry's location in the listing
}

// IsWaiting reports whether the lock has been requested but not yet granted.
func (l Lock) IsWaiting() bool { return l.QueuePosition > 0 }

// HolderName identifies the process that holds or requests the lock, as HOST:PID. If the PID is
// unknown, the result is HOST:0# followed by l.PseudoPID. The "blocked-by" field uses the same
// form.
func (l Lock) HolderName() string {
	name := l.Host + ":" + strconv.Itoa(l.PID)
	if l.PseudoPID != "" {
		name += "#" + l.PseudoPID
	}
	return name
}

// AllFields returns every field of the lock's file in .lockfs/held or .lockfs/waiting. The fields
// encoded in the file's name come first, followed by those in its contents.
func (l Lock) AllFields() Fields {
	all := Fields{{"path", l.Path}, {"state", l.State()}, {"mode", l.Mode.String()}, {"host", l.Host}, {"pid", strconv.Itoa(l.PID)}}
	if l.UID != "" {
		all = append(all, Field{"uid", l.UID})
	}
	if !l.Since.IsZero() {
		all = append(all, Field{"since", l.Since.Format(time.RFC3339Nano)})
	}
	if l.IsWaiting() {
		all = append(all, Field{"place", strconv.Itoa(l.QueuePosition)})
	}
	for _, f := range l.Fields {
		if all.Get(f.Key) == "" {
			all = append(all, f)
		}
	}
	return all
}

// MarshalJSON writes AllFields as one object.
func (l Lock) MarshalJSON() ([]byte, error) { return l.AllFields().MarshalJSON() }

// DescribeCycle explains why a request that is part of a wait cycle may wait forever, in a clause
// that can be appended to a message. It returns "" for all other requests.
func (l Lock) DescribeCycle() string {
	return map[string]string{
		"ancestor": "; its own ancestor holds the lock",
		"cycle":    "; the holder is in turn waiting for it",
	}[l.Fields.Get("circle")]
}

// ModeText returns the mode, and for a byte-range lock also the range.
func (l Lock) ModeText() string {
	if l.Range == "" {
		return l.Mode.String()
	}
	return l.Mode.String() + " " + l.Range
}

// parseEntry parses the name of a file in .lockfs/held or .lockfs/waiting. The forms are:
//
//	EX@host1:4711       a lock held by process 4711 on host1
//	001.EX@host2:99     a waiting request, with its position in the queue
//	PR.0-99@host1:4711  a byte-range lock
//	EX@host1:0#7        a lock held from another PID namespace; 7 is the Lock.PseudoPID
//	EX@host1:4711#2     the second of two files that would otherwise have the same name
func parseEntry(name string) (l Lock, ok bool) {
	if place, rest, found := strings.Cut(name, "."); found && len(place) >= 3 && strings.Trim(place, "0123456789") == "" {
		l.QueuePosition, _ = strconv.Atoi(place)
		name = rest
	}

	name, number, _ := strings.Cut(name, "#")
	mode, who, found := strings.Cut(name, "@")
	mode, l.Range, _ = strings.Cut(mode, ".")
	l.Mode, ok = queue.ParseMode(mode)
	if !ok || !found {
		return Lock{}, false
	}

	colon := strings.LastIndexByte(who, ':')
	if colon < 0 {
		return Lock{}, false
	}
	pid, err := strconv.Atoi(who[colon+1:])
	if err != nil {
		return Lock{}, false
	}
	l.Host, l.PID = who[:colon], pid
	if pid == 0 {
		l.PseudoPID, _, _ = strings.Cut(number, "#")
	}
	return l, true
}
