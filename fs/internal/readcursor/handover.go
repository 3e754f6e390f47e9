package readcursor

// Handover is a Cursor's state as handed over in a reload.
type Handover struct {
	Version []byte
	Next    uint64
	Length  uint64 // of the read that ended at Next
	EOF     *EOFHandover

	ReadsBackward bool
}

// EOFHandover describes the value that a reader at EOF saw last. It follows the compatibility rules
// of fs.Handover.
type EOFHandover struct {
	Length   uint64
	Checksum uint32
}

// Export returns the cursor's state for a reload.
func (c Cursor) Export() Handover {
	if c.isAtEOF {
		return Handover{Next: c.next, EOF: &EOFHandover{c.lastSeen.length, c.lastSeen.checksum}}
	}
	return Handover{Version: c.version, Next: c.next, Length: c.next - c.start, ReadsBackward: c.readsBackward}
}

// Import restores a cursor that the previous daemon exported.
func Import(x Handover) Cursor {
	switch {
	case x.EOF != nil:
		return Cursor{next: x.Next, isAtEOF: true, lastSeen: Fingerprint{x.EOF.Length, x.EOF.Checksum}}
	case x.Version == nil:
		return Cursor{}
	}
	return Cursor{version: x.Version, start: x.Next - x.Length, next: x.Next, readsBackward: x.ReadsBackward}
}
