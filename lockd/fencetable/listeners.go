package fencetable

import (
	"slices"
	"time"
)

// Listeners are the processes that have shown that they would notice the loss of a file's lock. An
// unused element is zero. A process that the daemon cannot see has the PID 0.
type Listeners [4]Listener

// A Listener is one of them.
type Listener struct {
	PID uint32
	// HasStayed is set until the process closes a descriptor of the file. It cannot exit without
	// that, so its PID is certainly still its own.
	HasStayed bool
	SeenAt    time.Duration // a process that started later has only reused the PID
}

// Add records a listener. It takes the place of one for which isRunning returns false, or else of the
// last one.
func (l *Listeners) Add(pid uint32, now time.Duration, isRunning func(pid uint32) bool) {
	i := slices.IndexFunc(l[:], func(p Listener) bool { return p.PID == pid })
	if i < 0 {
		i = slices.IndexFunc(l[:], func(p Listener) bool { return p.PID == 0 || !isRunning(p.PID) })
	}
	if i < 0 {
		i = len(l) - 1
	}
	l[i] = Listener{PID: pid, HasStayed: true, SeenAt: now}
}

// Remove undoes Add.
func (l *Listeners) Remove(pid uint32) {
	for i := range l {
		if l[i].PID == pid {
			l[i] = Listener{}
		}
	}
}

// NoteClose records that a process is closing a descriptor of the file.
func (l *Listeners) NoteClose(pid uint32) {
	for i := range l {
		if l[i].PID == pid {
			l[i].HasStayed = false
		}
	}
}

// Any reports whether one of the listeners matches.
func (l *Listeners) Any(matches func(Listener) bool) bool {
	return slices.ContainsFunc(l[:], func(p Listener) bool { return p.SeenAt != 0 && matches(p) })
}

// IsEmpty reports whether no listener is recorded, running or not.
func (l *Listeners) IsEmpty() bool { return *l == Listeners{} }
