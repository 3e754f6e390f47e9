package writebuffer

import "syscall"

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
}

// Export returns the buffer's state for a reload.
func (d *Buffer) Export() *Handover {
	x := &Handover{
		State: uint8(d.state), Base: d.baseGeneration, BeforeLock: d.beforeLock, Data: d.data, Errno: int(d.failure), Writers: d.writers,
		UnknownWriter: d.hasMappedWrites,
	}
	if d.mtime != nil {
		x.HasTime, x.Time = true, *d.mtime
	}
	return x
}

// Import restores a buffer that the previous daemon exported.
func Import(x *Handover) Buffer {
	d := Buffer{
		state: State(x.State), baseGeneration: x.Base, beforeLock: x.BeforeLock, data: x.Data, failure: syscall.Errno(x.Errno), writers: x.Writers,
		hasMappedWrites: x.UnknownWriter,
	}
	if x.HasTime {
		d.mtime = &x.Time
	}
	return d
}
