package writebuffer

import (
	"slices"
	"syscall"
)

// An append depends on no offset and on no other write. The processes that share a log, as after
// `exec >>LOG`, therefore fail independently: a kill or a refusal drops only that process's appends,
// and the others carry on. The death of the lock's holder still drops everything.

// Run is a number of consecutive bytes that one process has appended. It follows the compatibility
// rules of fs.Handover.
type Run struct {
	Owner  uint64
	Length int
}

const runSize = 16 // in memory

// Refusal is the error that a process gets for its writes until it has closed the descriptor. It
// follows the compatibility rules of fs.Handover.
type Refusal struct {
	Owner uint64
	Errno syscall.Errno
}

// hasAppendsOfOthers reports whether the buffer has only appends, and some of them would remain
// without those of the given process.
func (b *Buffer) hasAppendsOfOthers(owner uint64) bool {
	return b.hasWritesOfOthers(owner) && b.canSeparateAppends()
}

func (b *Buffer) dropAppender(owner uint64) {
	b.isMarkDue = b.isMarkDue || b.HasWriter(owner)
	b.dropAppendsOf(owner)
	b.removeWriter(owner)
}

// refuseAppender also refuses the process's later writes, which would leave a gap in its output.
func (b *Buffer) refuseAppender(owner uint64, errno syscall.Errno) {
	b.dropAppender(owner)
	if b.refusalOf(owner) == 0 {
		b.refusals = append(b.refusals, Refusal{owner, errno})
	}
}

func (b *Buffer) refusalOf(owner uint64) syscall.Errno {
	for _, r := range b.refusals {
		if r.Owner == owner {
			return r.Errno
		}
	}
	return 0
}

func (b *Buffer) takeRefusal(owner uint64) syscall.Errno {
	errno := b.refusalOf(owner)
	b.refusals = slices.DeleteFunc(b.refusals, func(r Refusal) bool { return r.Owner == owner })
	return errno
}

// noteAppend records who has written the last bytes of the draft.
func (d *draft) noteAppend(owner uint64, length int) {
	if last := len(d.runs) - 1; last >= 0 && d.runs[last].Owner == owner {
		d.runs[last].Length += length
		return
	}
	d.runs = append(d.runs, Run{owner, length})
}

// canSeparateAppends reports whether the draft consists of its base and its runs. A draft that a
// reload has handed over may lack some runs.
func (d *draft) canSeparateAppends() bool {
	length := d.baseLength
	for _, r := range d.runs {
		length += r.Length
	}
	return d.onlyAppends && length == len(d.data)
}

// dropAppendsOf removes one process's bytes. It makes a copy, because a commit may still refer to
// the old ones.
func (d *draft) dropAppendsOf(owner uint64) {
	if !slices.ContainsFunc(d.runs, func(r Run) bool { return r.Owner == owner }) {
		return
	}
	rest, runs := d.data[d.baseLength:], d.runs
	d.data = slices.Clone(d.data[:d.baseLength])
	d.runs = nil
	for _, r := range runs {
		if r.Owner != owner {
			d.data = append(d.data, rest[:r.Length]...)
			d.noteAppend(r.Owner, r.Length)
		}
		rest = rest[r.Length:]
	}
}
