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

// Options configures an [FS]. All pointer and interface fields are required.
type Options struct {
	Host        *lockd.Host
	Shared      *Shared // shared by all of the host's mounts
	Permissions *permission.Checker
	Kernel      Kernel
	Logger      *slog.Logger

	Context    context.Context // canceled when the mount ends, which cancels running commands
	Background *sync.WaitGroup // tracks the goroutines of commands and snapshots

	MountView    string // the name of the mount view, for .lockfs/status
	Restrictions string // for .lockfs/status
	Linearizable bool   // for .lockfs/status
	StaleReads   bool   // for .lockfs/status
	ReadOnly     bool   // locks cannot be revoked
	HasTree      bool   // .lockfs/tree exists

	// These optional callbacks supply the files' contents. See fs.Options for details.
	StatusFields func() []StatusField
	Hosts        func() []HostStatus
	Snapshot     func(w io.Writer) error
	Metrics      func(w io.Writer) error
	Control      func(ctx context.Context, line string) (answer string, err error)
}

// Kernel sends a mount's notifications to the kernel.
type Kernel interface {
	virtualfile.Waker
	Invalidations() *invalidation.Queue
}

// Shared holds the state that is common to the .lockfs directories of all of a host's mounts. The
// zero value is ready to use.
type Shared struct {
	listingTurns await.UserTurns // see List
	// crowdMu is held while listing a very large set of locks, because that uses a lot of memory.
	crowdMu sync.Mutex

	digestMu    sync.Mutex // held while computing, so that concurrent readers share the result
	digestIndex uint64     // the applied index of the last digest
	digestText  string     // the last digest; empty if there is none
}

// FS implements the .lockfs directory of one mount. It is safe for concurrent use.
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

// New returns the .lockfs directory for a mount.
func New(o Options) *FS {
	return &FS{
		options: o,
		host:    o.Host,
		notices: virtualfile.NoticeSource{Host: o.Host, Permissions: o.Permissions, Waker: o.Kernel},
		root:    rootEntries(&o),
		nodes:   nodeid.Table[controlNode]{Memory: o.Host.Memory()},
	}
}

// Lookup handles a LOOKUP of .lockfs itself or of a name below it.
//
// This package does not serve .lockfs/tree/DIR/.lock, the file through which a program locks DIR.
// For that name, Lookup returns DIR's inode number, and the caller must fill in the reply. For all
// other names, it returns 0.
func (f *FS) Lookup(c *lockd.Call, h *fuse.InHeader, name string, out *fuse.EntryOut) (lockFileDir uint64, err error) {
	var node controlNode = rootDir{}
	var parent controlNode
	if nodeid.IsControl(h.NodeId) {
		var ok bool
		if parent, ok = f.nodes.Get(h.NodeId); !ok {
			return 0, syscall.ESTALE
		}
		dir, ok := parent.(controlDir)
		if !ok {
			return 0, syscall.ENOENT
		}
		if node, ok = dir.lookup(f, name); !ok {
			return 0, f.absenceIn(parent)
		}
	}

	if l, ok := node.(dirLockFile); ok {
		return l.ino, nil
	}
	if !f.fillAttr(c, node, &out.Attr) {
		return 0, f.absenceIn(parent)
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

// absenceIn returns the error for a name that a directory lacks.
func (f *FS) absenceIn(dir controlNode) error {
	if err := f.checkMirror(dir); err != nil {
		return err
	}
	return syscall.ENOENT
}

// checkMirror fails for a directory that mirrors the tree if the host has no lease, because its
// entries may then be far out of date. The other directories are for diagnosing such an outage.
func (f *FS) checkMirror(dir controlNode) error {
	switch dir.(type) {
	case locksDir, treeDir:
		return f.host.CheckView()
	}
	return nil
}

// Forget handles FORGET, with which the kernel drops the given number of references to a node.
func (f *FS) Forget(id, lookups uint64) { f.nodes.Forget(id, lookups) }

// GetAttr handles GETATTR. It returns ESTALE if the node no longer exists.
func (f *FS) GetAttr(c *lockd.Call, id uint64, out *fuse.AttrOut) fuse.Status {
	node, ok := f.nodes.Get(id)
	if !ok || !f.fillAttr(c, node, &out.Attr) {
		return fuse.Status(syscall.ESTALE)
	}
	out.Ino = id
	return fuse.OK
}

// Open opens a control file with the given open(2) flags, after checking the caller's permissions.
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

// CheckListing returns an error if the directory with the given node ID must not be listed.
func (f *FS) CheckListing(id uint64) error {
	node, _ := f.nodes.Get(id)
	return f.checkMirror(node)
}

// List handles OPENDIR. It passes all of a directory's entries to the reply callback, and returns
// the callback's result. A listing gets more expensive as the number of locks grows, so the request
// parks, and each user may run only one listing at a time. That user's next listing does not start
// until the callback has returned.
func (f *FS) List(c *lockd.Call, id uint64, reply func([]fuse.DirEntry) fuse.Status) fuse.Status {
	node, ok := f.nodes.Get(id)
	if !ok {
		return fuse.Status(syscall.ESTALE)
	}
	dir, ok := node.(controlDir)
	if !ok {
		return fuse.ENOTDIR
	}

	if locks, ok := dir.(locksDir); ok {
		locks.askForHolders(f, c) // before the turn, so that a slow host delays no other listing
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

// IsRoot reports whether a node ID refers to the .lockfs directory itself.
func (f *FS) IsRoot(id uint64) bool {
	node, _ := f.nodes.Get(id)
	return node == controlNode(rootDir{})
}

// IsAdministrative reports whether a node is .lockfs/control or .lockfs/snapshot.
func (f *FS) IsAdministrative(id uint64) bool {
	switch node, _ := f.nodes.Get(id); node.(type) {
	case commandFile, snapshotFile:
		return true
	}
	return false
}

// Resource returns the inode number of the resource that a node under held/, waiting/ or tree/
// represents. It returns false for any other node.
func (f *FS) Resource(id uint64) (ino uint64, ok bool) {
	switch node, _ := f.nodes.Get(id); node := node.(type) {
	case locksDir:
		return node.ino, true
	case lockInfoFile:
		return node.dir.ino, true
	case namedFile:
		return node.dir.ino, true
	case treeDir:
		return node.ino, true
	}
	return 0, false
}

// CommandsDone returns a channel that is closed once no commands are running, or nil if none are
// running at the moment.
func (f *FS) CommandsDone() <-chan struct{} { return f.commands.AllDone() }
