package fs

import (
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/dlmfs"
	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/fs/internal/follow"
	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/member"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/pages"
	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/fs/internal/requestline"
	"github.com/lockfs/lockfs/fs/internal/stalecall"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Handover is the state of a mount that is passed to the new daemon during a reload. It is encoded
// with encoding/gob. The two daemons may be different versions, so fields may be added, but must
// never be renamed or change their meaning. The receiver drops fields that it does not know, and
// leaves missing ones zero.
//
// The host's locks and session are passed separately, in lockd.Handover.
type Handover struct {
	Mount   fusemount.Handover
	Loop    conn.Handover
	Inotify inotify.Handover
	View    string

	Aliases []AliasHandover
	// ExtendedAliases are aliases with an option beyond a mode, a timeout and flags.
	ExtendedAliases []AliasHandover
	// HeldAliases are the name@pw,held aliases.
	HeldAliases []AliasHandover
	AliasNames  []nodeid.NameHandover
	// The new daemon must continue from these ID counters (Last*), because a node ID that the
	// kernel knows about must never refer to a different file.
	LastAlias    uint64
	ControlNodes []ControlNodeHandover
	LastControl  uint64
	LastStaged   uint64

	FileUses    []uint32 // use count of each slot in the handle table
	Files       []FileHandover
	RangeOwners []RangeOwnerHandover
	Removed     []RemovedHandover
	StaleSizes  []uint64 // node IDs whose size in the kernel is out of date
	DlmfsNames  []DlmfsNameHandover
	StaleCalls  []stalecall.Handover
	Pages       []pages.Entry

	BackgroundOpens []BackgroundOpenHandover // those of each name are in order
}

// BackgroundOpenHandover describes a background open that has not requested its lock yet. The rest
// follows from its placeholder, which is in Handover.Files, and from the placeholder's alias.
type BackgroundOpenHandover struct {
	FileID  uint64
	Flags   uint32 // of open(2)
	GID     uint32
	Process uint32
	Groups  []uint32

	Umask    uint32
	HasUmask bool

	ChannelAlias *AliasHandover // set for a channel's request, whose placeholder has no alias
}

// AliasHandover describes an alias's inode in the handover. The new daemon needs it because the
// kernel keeps using the inode's node ID after a reload.
type AliasHandover struct {
	ID, Lookups uint64
	Node        uint64
	Kind        uint8
	Mode        queue.Mode
	Wait        time.Duration
	Flags       ioc.Flags

	// The following fields are set only for the aliases in Handover.ExtendedAliases.
	TTL        time.Duration
	IsForKeys  bool
	Key        uint8  // an alias.KeyUse
	Parent     uint64 // Parent, Name and UID are set for the create option
	Name       string
	UID        uint32
	Grace      time.Duration
	FeedID     uint64
	Tag        uint64
	Replace    bool
	Task       uint32
	Background bool
	CheckClose bool
	Blocking   bool
	Slots      uint32
	Conversion uint32
	Dir        uint32
	MemberID   uint64
	Follow     alias.Following
	IsLeader   bool // stands for a Grace of ioc.LeaderGrace
}

// ControlNodeHandover describes a node below .lockfs in a handover. The new daemon needs it because
// the kernel keeps using the same node IDs after a reload.
type ControlNodeHandover controldir.NodeHandover

// FileHandover passes an open file to the new daemon during a reload. Exactly one of the pointer
// fields is set, depending on the kind of file.
type FileHandover struct {
	ID       uint64
	UID      uint32 // the opener
	Handle   *HandleHandover
	Dir      *DirHandover
	Text     *TextHandover
	Stream   *virtualfile.StreamHandover
	Command  *controldir.CommandHandover
	Snapshot *controldir.SnapshotHandover
	Feed     *FeedHandover
	Requests *RequestsHandover
	Follow   *follow.Handover
	Member   *member.Handover
}

// FeedHandover passes an open feed to the new daemon during a reload.
type FeedHandover struct {
	ID      uint64
	IsEnded bool
	Answers []feed.Answer
	Channel *ChannelHandover // nil unless a directory was attached
}

// ChannelHandover passes a channel to the new daemon during a reload. The handles of its locks are
// in Handover.Files.
type ChannelHandover struct {
	Process, Thread uint32
	Dirs            map[uint32]attachedDir
	Locks           []ChannelLockHandover
}

// ChannelLockHandover links a channel's tag to its handle.
type ChannelLockHandover struct {
	Tag, FileID  uint64
	GID          uint32
	IsWritable   bool
	HasFailedSet bool
}

// RequestsHandover passes a descriptor for a channel's requests to the new daemon during a reload.
type RequestsHandover struct {
	FeedID uint64 // 0 if the channel has ended
	Lines  requestline.Splitter
}

// HandleHandover is the exported state of a handle, that is, an open file in the tree.
type HandleHandover struct {
	Node, Ino uint64
	Flags     uint32 // open(2) flags; only O_SYNC and O_APPEND are used
	Thread    uint32
	Opened    time.Duration
	Rights    uint8 // a permission.Set
	Holder    uint32
	OwnMode   bool
	PollKey   uint64
	Lock      lockd.LockHandover

	Batch       *BatchHandover // the write buffer
	Pieces      partialValues
	RangeOwners []uint64
	Redirection process.RedirectionHandover
	Reading     []byte // the value of a partial read
	ReadsNewest bool   // set instead of Reading if that equals the current value
	ReadTo      uint64
	ReadLength  uint64 // of the READ that ended at ReadTo
	ReadEOF     *readcursor.EOFHandover
	ReadAt      time.Duration

	ReadsBackward bool // see readcursor.Cursor

	MayShareSize  bool // see sizeSharing
	HasSharedSize bool

	InvalidatesAtClose bool
	WritesReplace      bool
	HeirWasKilled      bool
	ChecksAtClose      bool

	Scratch *ScratchHandover

	// BorrowedToken identifies the lock that a handle of name@pw,held can still write under. Such a
	// handle always has Lock.Lost set.
	BorrowedToken uint64
	HasFailedLoan bool // see loan.hasFailed

	Notices        []notice.Handover
	DroppedNotices uint64
	Blocking       bool
	FailedErrno    int // error of a failed asynchronous request

	FeedID, Tag     uint64 // a FeedID of 0 means no feed
	ReportsBlocking bool
	Conversion      uint32 // see feedConversion
	IsConverting    bool
	ConversionErrno int
}

// BatchHandover passes a handle's uncommitted writes to the new daemon during a reload.
type BatchHandover writebuffer.Handover

// DirHandover passes an open directory to the new daemon during a reload.
type DirHandover struct {
	Ino     uint64          // 0 for a directory of .lockfs
	Entries []fuse.DirEntry // the listing that the program is reading
	Thread  uint32
	Opened  time.Duration
	LockID  uint64 // ID of the handle for the directory's lock, or 0

	IsDropped   bool // the listing cannot continue, because its user hit the memory limit
	BlocksFlock bool // flock(2) on the directory must stay blocked
}

// TextHandover passes an open virtual file to the new daemon during a reload. It is used for files
// whose contents were generated when they were opened.
type TextHandover struct{ Text []byte }

// RemovedHandover passes the last state of a deleted node to the new daemon during a reload. The
// node is still needed, either because it is open, or because a system call that is being retried
// has looked it up.
type RemovedHandover struct {
	Node  *NodeHandover
	Index uint64 // index of the log entry that deleted it, or 0 if unknown
	Payer uint32 // the user who is charged for its memory
}

// NodeHandover is a state.Node with its fields flattened, as the format of a handover requires.
// state.Node itself cannot be used, because gob would encode its embedded Contents as a nested
// struct.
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

// RangeOwnerHandover is the handover's record of one FUSE lock owner that has taken byte-range
// locks on a file.
type RangeOwnerHandover struct {
	Ino, Owner, Session uint64
	PID                 uint32 // 0 if unknown
	Handle              uint64 // 0 if unknown
}

// DlmfsNameHandover is the handover's record of a file name that this host has claimed or removed
// in the dlmfs view (see package dlmfs).
type DlmfsNameHandover dlmfs.NameHandover

func exportNode(n *state.Node) *NodeHandover {
	return &NodeHandover{
		Ino: n.Ino, Parent: n.Parent, Name: n.Name, Perm: n.Perm, UID: n.UID, GID: n.GID,
		Dir: n.Dir, Invalid: n.Invalid, Ephemeral: n.Ephemeral, Atime: n.Atime, Mtime: n.Mtime, Ctime: n.Ctime,
		Generation: n.Generation, Value: n.Value, Xattrs: n.Xattrs, Symlink: n.Symlink,
	}
}

func importNode(x *NodeHandover) *state.Node {
	if x == nil {
		return nil
	}
	n := &state.Node{
		Ino: x.Ino, Parent: x.Parent, Name: x.Name, Perm: x.Perm, UID: x.UID, GID: x.GID,
		Dir: x.Dir, Invalid: x.Invalid, Ephemeral: x.Ephemeral, Atime: x.Atime, Mtime: x.Mtime, Ctime: x.Ctime,
		Symlink: x.Symlink,
	}
	n.SetContents(state.Contents{Generation: x.Generation, Value: x.Value, Xattrs: x.Xattrs})
	return n
}
