package writebuffer

import "syscall"

// Handover is a Buffer's state as handed over in a reload. It follows the compatibility rules of
// fs.Handover. UnknownWriter is set if the buffer contains writes from a memory mapping, which have
// no lock owner.
type Handover struct {
	ExactState    uint8 // a State
	Base          uint64
	BeforeLock    bool
	Data          []byte
	Errno         int
	HasTime       bool
	Time          int64
	Writers       []uint64
	UnknownWriter bool

	OnlyAppends bool
	BaseLength  int
	Runs        []Run
	MayAppend   bool
	Refusals    []Refusal

	HasKilledWriter bool
	Leftovers       []uint64
}

// Export returns the buffer's state for a reload.
func (b *Buffer) Export() *Handover {
	x := &Handover{
		ExactState: uint8(b.state), Errno: int(b.failure),
		Base: b.baseGeneration, BaseLength: b.baseLength, BeforeLock: b.isBeforeLock,
		Data: b.data, OnlyAppends: b.onlyAppends, Writers: b.writers, UnknownWriter: b.hasMappedWrites,
		Runs: b.runs, MayAppend: b.mayAppend, Refusals: b.refusals,
		HasKilledWriter: b.hasKilledWriter, Leftovers: b.leftovers,
	}
	if b.mtime != nil {
		x.HasTime, x.Time = true, *b.mtime
	}
	return x
}

// Import restores a buffer that the previous daemon exported.
func Import(x *Handover) Buffer {
	b := Buffer{
		state: State(x.ExactState), failure: syscall.Errno(x.Errno),
		writers: x.Writers, hasMappedWrites: x.UnknownWriter, mayAppend: x.MayAppend, refusals: x.Refusals,
		leftovers: x.Leftovers,
		draft: draft{
			data: x.Data, onlyAppends: x.OnlyAppends, runs: x.Runs, hasKilledWriter: x.HasKilledWriter,
			baseGeneration: x.Base, baseLength: x.BaseLength, isBeforeLock: x.BeforeLock,
		},
	}
	if x.HasTime {
		b.mtime = &x.Time
	}
	return b
}
