// This file has the records of layout 2, which is that of version 0.13. A daemon finds them in
// /dev/shm after an upgrade, and a reload passes files in that form.

package fencetable

import (
	"time"
	"unsafe"

	"github.com/lockfs/lockfs/lockd/queue"
)

const (
	layout2         = 2
	layout2SlotSize = 104
)

// Layout2File is a File as version 0.13 has it. Neither the names nor the order of its fields may
// change.
type Layout2File struct {
	ID                            FileID
	UID, Opener, Requester, Group uint32
	Watchers                      [2]uint32 // the first and the latest listener
	WatchedAt                     time.Duration
	ResumedAt, ClosedAt           time.Duration
	Heirs                         [4]uint32
}

type layout2Grant struct {
	File                FileID
	Name, Parent, Token uint64
	Since, LostAt       time.Duration
	PID                 uint32
	Mode                queue.Mode
	Cause               Cause
	Revoker, Successor  uint32
	Span                Span
}

// Layout2 converts a File. The result has room for only two of its listeners.
func (f File) Layout2() Layout2File {
	old := Layout2File{
		ID: f.ID, UID: f.UID, Opener: f.Opener, Requester: f.Requester, Group: f.Group,
		ResumedAt: f.ResumedAt, ClosedAt: f.ClosedAt, Heirs: f.Heirs,
	}
	old.Watchers[0] = f.Listeners[0].PID
	old.WatchedAt = f.Listeners[0].SeenAt
	var latest Listener
	for _, listener := range f.Listeners[1:] {
		if listener.SeenAt > latest.SeenAt {
			latest = listener
		}
	}
	old.Watchers[1] = latest.PID
	old.WatchedAt = max(old.WatchedAt, latest.SeenAt)
	return old
}

// File is the inverse of [File.Layout2].
func (old Layout2File) File() File {
	f := File{
		ID: old.ID, UID: old.UID, Opener: old.Opener, Requester: old.Requester, Group: old.Group,
		ResumedAt: old.ResumedAt, ClosedAt: old.ClosedAt, Heirs: old.Heirs,
	}
	for i, pid := range old.Watchers {
		isUnseen := i == 0 && old.Opener == 0
		if pid != 0 || isUnseen {
			f.Listeners[i] = Listener{PID: pid, SeenAt: old.WatchedAt}
		}
	}
	return f
}

func (old layout2Grant) grant() Grant {
	return Grant{
		File: old.File, Name: old.Name, Parent: old.Parent, Token: old.Token, Since: old.Since, LostAt: old.LostAt,
		PID: old.PID, Mode: old.Mode, Cause: old.Cause, Revoker: old.Revoker, Successor: old.Successor, Span: old.Span,
	}
}

// readLayout2 converts the data of a record in a table of layout 2.
func readLayout2[T Data](record *Record[T]) (data T) {
	old := unsafe.Pointer(&record.Data)
	switch data := any(&data).(type) {
	case *File:
		*data = (*Layout2File)(old).File()
	case *Grant:
		*data = (*layout2Grant)(old).grant()
	}
	return data
}
