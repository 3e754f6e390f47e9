package writebuffer

import "slices"

// An append depends on no offset and on no other write. The processes that share a log, as after
// `exec >>LOG`, therefore fail independently: a kill drops only the appends of the killed process,
// and later appends continue the value whatever has happened to earlier ones.

// Run is a number of consecutive bytes that one process has appended. It follows the compatibility
// rules of fs.Handover.
type Run struct {
	Owner  uint64
	Length int
}

const runSize = 16 // in memory

// noteAppend records who has written the last bytes of the draft.
func (d *draft) noteAppend(owner uint64, length int) {
	if last := len(d.runs) - 1; last >= 0 && d.runs[last].Owner == owner {
		d.runs[last].Length += length
		return
	}
	d.runs = append(d.runs, Run{owner, length})
}

// canSeparateAppends reports whether the draft consists of its base and its runs. After a reload
// from an older version, the runs are incomplete.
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
