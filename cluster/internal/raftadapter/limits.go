package raftadapter

const (
	// MaxAppendEntries is the most entries in one message of raft to a follower.
	MaxAppendEntries = 128
	// MaxEntry is the most bytes that one entry may have, on any host.
	MaxEntry = 16 << 20
	// MessageBytes is the most bytes of entries in one message, unless a single entry has more.
	MessageBytes = 1 << 20
)
