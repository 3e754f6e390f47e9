package controldir

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// Options are the arguments of [New]. All pointers and interfaces must be set.
type Options struct {
	Host        *lockd.Host
	Shared      *Shared // the same for all mounts of the host
	Permissions *permission.Checker
	Kernel      Kernel
	Logger      *slog.Logger

	Context    context.Context // ends with the mount, and ends the commands that run
	Background *sync.WaitGroup // counts the goroutines of commands and snapshots

	MountView    string // the name of the mount view, for .lockfs/status
	Restrictions string // for .lockfs/status
	Linearizable bool   // for .lockfs/status
	ReadOnly     bool   // no lock can be revoked
	HasTree      bool   // .lockfs/tree exists

	// These functions provide the data of files. Each may be nil. fs.Options describes them.
	StatusFields func() []StatusField
	Hosts        func() []HostStatus
	Snapshot     func(w io.Writer) error
	Metrics      func(w io.Writer) error
	Control      func(ctx context.Context, line string) (answer string, err error)
}

// Kernel sends the kernel the notifications of a mount.
type Kernel interface {
	virtualfile.Waker
	// Invalidations returns the queue of invalidations of the mount.
	Invalidations() *invalidation.Queue
}

// Shared is what the directories .lockfs of all mounts of one host share. The zero value is ready.
type Shared struct {
	listingTurns await.UserTurns // see List
	// held while the locks of a crowded resource are listed, which takes much memory
	crowdMu sync.Mutex

	digestMu    sync.Mutex // held during the computation, so that several readers cause only one
	digestIndex uint64     // the applied index of the last digest
	digestText  string     // the last digest; empty if there is none
}

// FS is .lockfs of one mount. Several goroutines may call its methods at once.
type FS struct {
	options Options
	host    *lockd.Host
	notices virtualfile.NoticeSource

	root          []rootEntry
	nodes         nodeid.Table[controlNode]
	listings      listingCache
	snapshotCount atomic.Int32     // open descriptors of .lockfs/snapshot
	commands      await.Operations // running commands of .lockfs/control and .lockfs/history
	commandCounts commandCounts
}

// New returns .lockfs for one mount.
func New(o Options) *FS {
	return &FS{
		options: o,
		host:    o.Host,
		notices: virtualfile.NoticeSource{Host: o.Host, Permissions: o.Permissions, Waker: o.Kernel},
		root:    rootEntries(&o),
		nodes:   nodeid.Table[controlNode]{Memory: o.Host.Memory()},
	}
}

// Lookup answers LOOKUP of a name in a directory of .lockfs, and of .lockfs itself.
//
// The lock files below .lockfs/tree are nodes of the tree. For such a name Lookup leaves out as it
// is, and returns the inode number of the directory whose lock file it is.
func (f *FS) Lookup(c *lockd.Call, h *fuse.InHeader, name string, out *fuse.EntryOut) (lockFileDir uint64, err error) {
	var node controlNode = rootDir{}
	if nodeid.IsControl(h.NodeId) {
		parent, ok := f.nodes.Get(h.NodeId)
		if !ok {
			return 0, syscall.ESTALE
		}
		dir, ok := parent.(controlDir)
		if !ok {
			return 0, syscall.ENOENT
		}
		if node, ok = dir.lookup(f, name); !ok {
			return 0, syscall.ENOENT
		}
	}
	if l, ok := node.(dirLockFile); ok {
		return l.ino, nil
	}
	if !f.fillAttr(c, node, &out.Attr) {
		return 0, syscall.ENOENT
	}
	id, err := f.nodes.Add(nodeid.ControlBit, node, h, name)
	f.nodes.DropOldNames(f.options.Kernel.Invalidations())
	if err != nil {
		return 0, err
	}
	out.NodeId = id
	out.Generation = 1
	out.Ino = out.NodeId
	return 0, nil
}

// Forget answers FORGET.
func (f *FS) Forget(id, lookups uint64) { f.nodes.Forget(id, lookups) }

// GetAttr answers GETATTR.
func (f *FS) GetAttr(c *lockd.Call, id uint64, out *fuse.AttrOut) fuse.Status {
	node, ok := f.nodes.Get(id)
	if !ok || !f.fillAttr(c, node, &out.Attr) {
		return fuse.Status(syscall.ESTALE)
	}
	out.Ino = id
	return fuse.OK
}

// Open opens a file with the flags of open(2).
func (f *FS) Open(c *lockd.Call, id uint64, flags uint32) (virtualfile.File, syscall.Errno) {
	node, ok := f.nodes.Get(id)
	if !ok {
		return nil, syscall.ESTALE
	}
	file, ok := node.(controlFile)
	if !ok {
		return nil, syscall.EISDIR
	}
	if errno := file.checkOpen(c, flags); errno != 0 {
		return nil, errno
	}
	return file.open(f, c, flags)
}

// List answers OPENDIR: it passes all entries of a directory to reply, and returns its result. A
// listing can take as long as there are locks. So the request parks, and a user gets one listing at
// a time, until reply has returned.
func (f *FS) List(c *lockd.Call, id uint64, reply func([]fuse.DirEntry) fuse.Status) fuse.Status {
	node, ok := f.nodes.Get(id)
	if !ok {
		return fuse.Status(syscall.ESTALE)
	}
	dir, ok := node.(controlDir)
	if !ok {
		return fuse.ENOTDIR
	}
	leave, errno := f.options.Shared.listingTurns.Enter(c)
	if errno != 0 {
		return fuse.Status(errno)
	}
	defer leave()
	entries := append([]fuse.DirEntry{dirEntry(".", true, 0), dirEntry("..", true, state.Root)}, dir.list(f)...)
	for i := range entries {
		if entries[i].Ino == 0 {
			entries[i].Ino = id
		}
	}
	return reply(entries)
}

// IsRoot reports whether a node id is that of .lockfs itself.
func (f *FS) IsRoot(id uint64) bool {
	node, _ := f.nodes.Get(id)
	return node == controlNode(rootDir{})
}

// IsAdministrative reports whether a node is the file that takes commands to the daemon, or the one
// that gives out a snapshot.
func (f *FS) IsAdministrative(id uint64) bool {
	switch node, _ := f.nodes.Get(id); node.(type) {
	case commandFile, snapshotFile:
		return true
	}
	return false
}

// Resource returns the inode number of the resource that a node below held, waiting or tree stands
// for. It returns false for any other node.
func (f *FS) Resource(id uint64) (ino uint64, ok bool) {
	switch node, _ := f.nodes.Get(id); node := node.(type) {
	case locksDir:
		return node.ino, true
	case lockInfoFile:
		return node.dir.ino, true
	case treeDir:
		return node.ino, true
	}
	return 0, false
}

// CommandsDone returns a channel that is closed when no command runs. It returns nil if none runs
// now.
func (f *FS) CommandsDone() <-chan struct{} { return f.commands.AllDone() }
