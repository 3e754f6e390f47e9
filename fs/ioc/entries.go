package ioc

// Entries is the argument of CmdEntries, an ioctl that reads many lock descriptions in one call.
// Reading them as individual files costs more than ten FUSE requests each. The descriptor must be
// an open directory below .lockfs/held or .lockfs/waiting. The ioctl fails with ENOTTY on any other
// descriptor.
//
// Successive calls iterate over the directory's entries as they were when it was opened. If an
// entry is a lock description, the result includes it. If an entry is a subdirectory that
// represents a file in the tree, the result describes all the locks below it. The daemon may skip
// any entry, such as one that represents a directory or has very many locks. The caller must then
// read that entry in the ordinary way.
type Entries struct {
	Next uint32 // in: 0, then the previous result's Next; out: 0 after the last entry
	// Text (out) describes each lock with a line `entry=PATH`, followed by the contents of the file
	// at PATH. The path is relative to the open directory.
	Text string
}

// DecodeEntries decodes and validates the argument of CmdEntries. b must have ValueSize bytes.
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
