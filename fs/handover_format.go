package fs

import (
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/dlmfs"
	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/pages"
	"github.com/lockfs/lockfs/fs/internal/stalecall"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Handover is what the next daemon needs of a mount. It is encoded by encoding/gob. The two daemons
// may be of different versions, so fields may be added, but none may change its meaning: a field
// that a daemon does not know is dropped, and one that it does not get is zero.
//
// The locks of the host and its session go over beside it, in lockd.Handover.
type Handover struct {
	Mount   fusemount.Handover
	Loop    conn.Handover
	Inotify inotify.Handover
	View    string

	Aliases []AliasHandover
	// ExtendedAliases have an option that version 0.6 would ignore. That version drops the list, so
	// their waiting OPENs fail instead of getting another lock than they asked for. Locks that were
	// granted are in Files, and stay.
	ExtendedAliases []AliasHandover
	AliasNames      []nodeid.NameHandover
	// the counters must go on: an id of the kernel must never stand for another file
	LastAlias    uint64
	ControlNodes []ControlNodeHandover
	LastControl  uint64
	LastStaged   uint64

	FileUses    []uint32 // how often each slot of the table of open files was used
	Files       []FileHandover
	RangeOwners []RangeOwnerHandover
	Removed     []RemovedHandover
	StaleSizes  []uint64 // node ids
	DlmfsNames  []DlmfsNameHandover
	StaleCalls  []stalecall.Handover
	Pages       []pages.Entry
	KnowsPages  bool // else any file that is open for writing may be mapped
}

// AliasHandover is an alias that the kernel knows.
type AliasHandover struct {
	ID, Lookups uint64
	Node        uint64
	Kind        uint8
	Mode        queue.Mode
	Wait        time.Duration
	Async       bool // also in Flags, which version 0.2 does not have
	Flags       ioc.Flags

	// Only in Handover.ExtendedAliases.
	TTL       time.Duration
	Ephemeral uint8
	Parent    uint64 // Parent, Name and UID are set if the alias has the option create
	Name      string
	UID       uint32
}

// ControlNodeHandover is a node of .lockfs that the kernel knows.
type ControlNodeHandover controldir.NodeHandover

// FileHandover is an open file. One of the pointers is set.
type FileHandover struct {
	ID       uint64
	UID      uint32 // of the opener; version 0.3 does not know it, so its files count as root's
	Handle   *HandleHandover
	Dir      *DirHandover
	Text     *TextHandover
	Stream   *virtualfile.StreamHandover
	Command  *controldir.CommandHandover
	Snapshot *controldir.SnapshotHandover
}

// HandleHandover is an open file of the tree.
type HandleHandover struct {
	Node, Ino uint64
	Flags     uint32 // of open(2); only O_SYNC counts
	Thread    uint32
	Opened    time.Duration
	Rights    uint8
	Holder    uint32
	OwnMode   bool
	PollKey   uint64
	Lock      lockd.LockHandover

	Batch       *BatchHandover
	Pieces      partialValues
	NewValue    []byte // in place of Pieces, for version 0.2
	RangeOwners []uint64
	Reading     []byte // the value that the program is reading in parts
	ReadsNewest bool   // in place of Reading, if that is the value in the tree
	ReadTo      uint64

	InvalidatesAtClose bool

	Notices        []notice.Handover
	DroppedNotices uint64
	Blocking       bool
	FailedErrno    int // of an asynchronous request
}

// BatchHandover is the draft of a handle.
type BatchHandover writebuffer.Handover

// DirHandover is an open directory.
type DirHandover struct {
	Ino     uint64          // 0: a directory of .lockfs
	Entries []fuse.DirEntry // the listing that the program is reading
	Thread  uint32
	Opened  time.Duration
	LockID  uint64 // of the file that has the lock of the directory; 0: none

	IsDropped bool // the listing cannot go on, since its user had no memory for the entries
}

// TextHandover is an open file whose text was made at the open.
type TextHandover struct{ Text []byte }

// RemovedHandover is a removed node that is open or that a repeated call has found, as it was when
// it ended in the state.
type RemovedHandover struct {
	Node  *NodeHandover
	Index uint64 // of the log entry; 0: not known
	Payer uint32 // the user for whose client memory it counts
}

// NodeHandover is a state.Node with all fields at one level, as daemons of every version encode it.
// gob would nest the embedded Contents.
type NodeHandover struct {
	Ino, Parent             uint64
	Name                    string
	Perm, UID, GID          uint32
	Dir, Invalid, Ephemeral bool
	Symlink                 bool
	Atime, Mtime, Ctime     int64
	Generation              uint64
	Value                   []byte
	Xattrs                  []state.Attribute
}

// RangeOwnerHandover is an owner of byte-range locks.
type RangeOwnerHandover struct {
	Ino, Owner, Session uint64
	PID                 uint32 // 0: unknown
	Handle              uint64 // 0: unknown
}

// DlmfsNameHandover is a name that the host has through its mounts of the view dlmfs.
type DlmfsNameHandover dlmfs.NameHandover
