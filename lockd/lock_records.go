// This file lets package fs tell the default fence how a descriptor is used. The methods take no
// mutex, and do nothing before Host.GuardDescriptor.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/fencetable"
)

// IsInFenceTable reports whether Host.GuardDescriptor has been called, here or before a reload.
func (l *Lock) IsInFenceTable() bool { return l.records.File() != nil }

// SetUse sets flags of the descriptor's record.
func (l *Lock) SetUse(flags fencetable.Flags) {
	if file := l.records.File(); file != nil {
		file.Set(flags)
	}
}

// ClearUse clears flags of the descriptor's record, and returns those of them that were set.
func (l *Lock) ClearUse(flags fencetable.Flags) (cleared fencetable.Flags) {
	if file := l.records.File(); file != nil {
		return file.Clear(flags) & flags
	}
	return 0
}

// HasUse reports whether the descriptor's record has any of the given flags.
func (l *Lock) HasUse(flags fencetable.Flags) bool {
	file := l.records.File()
	return file != nil && file.Flags().Has(flags)
}

// SetRequester records the thread that is calling flock(2). Its process has the descriptor.
func (l *Lock) SetRequester(thread uint32) {
	if file := l.records.File(); file != nil {
		file.Data.Requester = thread
	}
}

// NoteResumed records that the opener's open or flock(2) is returning.
func (l *Lock) NoteResumed() {
	if file := l.records.File(); file != nil {
		file.Data.ResumedAt = time.Duration(bootTime())
	}
}
