package writebuffer

import "slices"

// A helper is a process that shares another's descriptor, such as a script's background job or the
// worker of a pool. Programs stop their helpers with signals, and then exit with 0. So a helper's death
// discards nothing. If it has written, its output may be cut short, and the value is marked invalid
// once it is committed.

// KillHelper takes the place of Kill if the value does not depend on the killed process.
func (b *Buffer) KillHelper(owner uint64) {
	isLeftover := b.takeLeftover(owner)
	switch {
	case !b.HasWriter(owner):
		b.isMarkDue = b.isMarkDue || isLeftover
	case b.state == Dirty:
		b.hasKilledWriter = true
		b.removeWriter(owner)
	default:
		b.Kill(owner, false)
	}
}

// EndCommand takes the place of Close if the command that the output belongs to has ended, and reports
// whether that commits the buffer. The helpers that have written and are still running are remembered
// until their next close, because one that was sent a signal often dies after the command has exited.
func (b *Buffer) EndCommand(owner uint64) (commits bool) {
	b.Close(owner, true)
	if b.state == Dirty {
		b.leftovers = slices.DeleteFunc(slices.Clone(b.writers), func(writer uint64) bool { return writer == owner })
	}
	return b.IsPending()
}

// takeLeftover forgets a helper that EndCommand has remembered, and reports whether there was one.
func (b *Buffer) takeLeftover(owner uint64) bool {
	i := slices.Index(b.leftovers, owner)
	if i >= 0 {
		b.leftovers = slices.Delete(b.leftovers, i, i+1)
	}
	return i >= 0
}

// hasWritesOfOthers reports whether other processes than the given one have yet to commit writes.
func (b *Buffer) hasWritesOfOthers(owner uint64) bool {
	isOther := func(writer uint64) bool { return writer != owner }
	return b.state == Dirty && !b.hasMappedWrites && slices.ContainsFunc(b.writers, isOther)
}
