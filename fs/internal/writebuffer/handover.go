package writebuffer

import (
	"cmp"
	"syscall"
)

// Handover is a Buffer's state as handed over in a reload. It follows the compatibility rules of
// fs.Handover. UnknownWriter is set if the buffer contains writes from a memory mapping, which have
// no lock owner.
type Handover struct {
	State         uint8
	Base          uint64
	BeforeLock    bool
	Data          []byte
	Errno         int
	HasTime       bool
	Time          int64
	Writers       []uint64
	UnknownWriter bool

	// ExactState replaces State unless it is 0. State has the closest one that version 0.8 knows.
	ExactState  uint8
	OnlyAppends bool
	BaseLength  int
	Runs        []Run
	MayAppend   bool
	Refusals    []Refusal
}

// Export returns the buffer's state for a reload.
func (b *Buffer) Export() *Handover {
	x := &Handover{
		State: uint8(b.state), ExactState: uint8(b.state), Errno: int(b.failure),
		Base: b.baseGeneration, BaseLength: b.baseLength, BeforeLock: b.isBeforeLock,
		Data: b.data, OnlyAppends: b.onlyAppends, Writers: b.writers, UnknownWriter: b.hasMappedWrites,
		Runs: b.runs, MayAppend: b.mayAppend, Refusals: b.refusals,
	}
	switch b.state {
	case Unconfirmed:
		x.State = uint8(Truncated)
	case Discarded:
		x.State = uint8(None)
	}
	if b.mtime != nil {
		x.HasTime, x.Time = true, *b.mtime
	}
	return x
}

// Import restores a buffer that the previous daemon exported.
func Import(x *Handover) Buffer {
	b := Buffer{
		state: State(cmp.Or(x.ExactState, x.State)), failure: syscall.Errno(x.Errno),
		writers: x.Writers, hasMappedWrites: x.UnknownWriter, mayAppend: x.MayAppend, refusals: x.Refusals,
		draft: draft{
			data: x.Data, onlyAppends: x.OnlyAppends, runs: x.Runs,
			baseGeneration: x.Base, baseLength: x.BaseLength, isBeforeLock: x.BeforeLock,
		},
	}
	if b.state != Failed && b.state != Discarded {
		b.failure = 0 // version 0.8 passes on the error of a Discarded buffer
	}
	if x.HasTime {
		b.mtime = &x.Time
	}
	return b
}
