package ioc

// Entries is the struct of CmdEntries, which works on an open directory of .lockfs/held or
// .lockfs/waiting. One call returns the contents of many of the files that describe locks. Reading
// them one by one takes over ten requests to the daemon for each.
//
// The calls go through the names of the directory, as they were at the open. They describe each
// name that is a lock, and all locks below each name that stands for a file of the tree. They may
// leave any name out, such as one with very many locks; the caller then reads it in the ordinary
// way.
//
// The error is ENOTTY for other descriptors, and before version 0.4.
type Entries struct {
	Next uint32 // in: 0 at first, then as the last call returned it; out: 0 after the last name
	// out: for each lock a line `entry=PATH`, relative to the directory, and its contents
	Text string
}

// DecodeEntries reads a payload.
func DecodeEntries(b []byte) (Entries, error) {
	if err := expect(b, ValueSize, "entries"); err != nil {
		return Entries{}, err
	}
	s, err := text(b, entriesHead, order.Uint32(b[4:]), "entries")
	return Entries{Next: order.Uint32(b), Text: s}, err
}

// Encode writes the struct to b, which must have ValueSize bytes.
func (e Entries) Encode(b []byte) {
	order.PutUint32(b, e.Next)
	order.PutUint32(b[4:], putText(b[:ValueSize], entriesHead, e.Text))
}
