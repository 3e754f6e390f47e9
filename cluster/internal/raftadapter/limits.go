package raftadapter

const (
	// MaxAppendEntries is the maximum number of entries in one AppendEntries request.
	MaxAppendEntries = 128
	// MaxEntry is the maximum size of an entry in bytes. It must be the same on all hosts.
	MaxEntry = 16 << 20
	// MessageBytes is the maximum total size of the entries in one message, unless a single entry
	// is larger.
	MessageBytes = 1 << 20
)
