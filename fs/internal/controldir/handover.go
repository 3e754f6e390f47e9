package controldir

import (
	"io"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/permission"
)

// This file exports and imports the state of .lockfs for a reload. The handover types follow the
// compatibility rules of fs.Handover.

// NodeHandover describes a node under .lockfs that the kernel still references, so that the next
// daemon can restore it after a reload.
type NodeHandover struct {
	ID, Lookups uint64
	Entry       string // the top-level name in .lockfs; "" for .lockfs itself
	Ino         uint64 // the resource, for nodes under held/, waiting/ and tree/
	Own         bool   // the node is, or is inside, a directory's `.lock` entry
	File        string // file name under hosts/, held/ or waiting/; "" for a directory
}

// CommandHandover is the state of an open descriptor of .lockfs/control or .lockfs/history. It is
// handed over only after any command that was written to the descriptor has finished.
type CommandHandover struct {
	IsHistory   bool // if set, UID, GID and Groups identify the reader
	UID, GID    uint32
	Groups      []uint32
	NonBlocking bool
	PollKey     uint64
	Line        []byte
	HasAnswer   bool
	Answer      []byte
}

// SnapshotHandover is the state of an open .lockfs/snapshot, including all data not yet read.
type SnapshotHandover struct {
	Rest   []byte
	Offset uint64
	Failed bool
}

// ExportNodes returns the nodes that the kernel references, and the node ID counter.
func (f *FS) ExportNodes() (nodes []NodeHandover, counter uint64) {
	counter = f.nodes.Each(func(id uint64, n controlNode, lookups uint64) {
		x := f.exportNode(n)
		x.ID, x.Lookups = id, lookups
		nodes = append(nodes, x)
	})
	return nodes, counter
}

// ImportNode restores a node exported by the previous daemon. Nodes that this version of lockfs
// does not have are ignored.
func (f *FS) ImportNode(x NodeHandover) {
	if n := f.nodeFromHandover(x); n != nil {
		f.nodes.Restore(x.ID, n, x.Lookups)
	}
}

// ImportNodeCounter restores the node ID counter, so that IDs are never reused.
func (f *FS) ImportNodeCounter(counter uint64) { f.nodes.RestoreCounter(counter) }

// exportNode describes a node by its location under .lockfs.
func (f *FS) exportNode(n controlNode) (x NodeHandover) {
	setLocks := func(d locksDir) {
		x.Entry = heldName
		x.Ino = d.ino
		x.Own = d.isDirLock
		if d.showsWaiters {
			x.Entry = waitingName
		}
	}
	switch n := n.(type) {
	case rootDir:
	case locksDir:
		setLocks(n)
	case lockInfoFile:
		setLocks(n.dir)
		x.File = n.name
	case namedFile:
		setLocks(n.dir)
		x.File = n.name
	case hostFile:
		x.Entry, x.File = hostsName, n.name
	case treeDir:
		x.Entry, x.Ino = treeName, n.ino
	default:
		for _, e := range f.root {
			if e.node == n {
				x.Entry = e.name
			}
		}
	}
	return x
}

// nodeFromHandover is the inverse of exportNode. It returns nil if this version of lockfs has no
// such node.
func (f *FS) nodeFromHandover(x NodeHandover) controlNode {
	dir := locksDir{ino: x.Ino, showsWaiters: x.Entry == waitingName, isDirLock: x.Own}
	switch {
	case x.Entry == "":
		return rootDir{}
	case x.Entry == treeName:
		return treeDir{x.Ino}
	case x.Ino != 0 && x.File != "":
		return dir.fileNamed(x.File)
	case x.Ino != 0:
		return dir
	case x.Entry == hostsName && x.File != "":
		return hostFile{name: x.File}
	}
	n, _ := rootDir{}.lookup(f, x.Entry)
	return n
}

// Export returns the stream's state for a reload. No command may be running.
func (s *CommandStream) Export() *CommandHandover {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := &CommandHandover{NonBlocking: !s.isBlocking, PollKey: s.waiters.Key(), Line: s.line, HasAnswer: s.command != nil}
	if s.command != nil {
		x.Answer = s.command.response
	}
	if s.reader != nil {
		x.IsHistory = true
		x.UID = s.reader.UID
		x.GID = s.reader.GID
		x.Groups = s.reader.ListGroups()
	}
	return x
}

// Export returns the stream's state for a reload. ReadAhead must have succeeded first.
func (s *SnapshotStream) Export() *SnapshotHandover {
	return &SnapshotHandover{Rest: s.rest, Offset: s.offset, Failed: s.err != nil}
}

// ImportCommand restores a command stream exported by the previous daemon.
func (f *FS) ImportCommand(x *CommandHandover) *CommandStream {
	s := &CommandStream{fs: f, isBlocking: !x.NonBlocking, run: f.options.Control}
	if x.IsHistory {
		s = f.newHistoryStream(!x.NonBlocking, permission.NewUser(x.UID, x.GID, x.Groups))
	}
	s.line = x.Line
	s.waiters.NotePoll(x.PollKey, conn.PollScheduleNotify)
	if x.HasAnswer {
		s.command = &runningCommand{done: make(chan struct{}), response: s.chargeResponse(x.Answer)}
		close(s.command.done)
	}
	return s
}

// ImportSnapshot restores a snapshot stream exported by the previous daemon.
func ImportSnapshot(x *SnapshotHandover) *SnapshotStream {
	s := &SnapshotStream{pieces: make(chan []byte), closed: make(chan struct{}), rest: x.Rest, offset: x.Offset}
	if x.Failed {
		s.err = io.ErrUnexpectedEOF
	}
	close(s.pieces)
	return s
}
