package controldir

import (
	"io"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/permission"
)

// This file has what the next daemon gets of .lockfs. The fields of its types follow the rules of
// fs.Handover.

// NodeHandover is a node of .lockfs that the kernel knows.
type NodeHandover struct {
	ID, Lookups uint64
	Entry       string // the name below .lockfs; "": .lockfs itself
	Ino         uint64 // below held, waiting and tree: the resource
	Own         bool   // there: the `.lock` of a directory
	File        string // the name of a file in hosts, held or waiting; "": a directory
}

// CommandHandover is an open .lockfs/control or .lockfs/history, on which no command runs.
type CommandHandover struct {
	IsHistory   bool // then it has a reader
	UID, GID    uint32
	Groups      []uint32
	NonBlocking bool
	PollKey     uint64
	Line        []byte
	HasAnswer   bool
	Answer      []byte
}

// SnapshotHandover is an open .lockfs/snapshot, with all that the program has not read.
type SnapshotHandover struct {
	Rest   []byte
	Offset uint64
	Failed bool
}

// ExportNodes returns the nodes that the kernel knows, and the counter of their ids.
func (f *FS) ExportNodes() (nodes []NodeHandover, counter uint64) {
	counter = f.nodes.Each(func(id uint64, n controlNode, lookups uint64) {
		x := f.exportNode(n)
		x.ID, x.Lookups = id, lookups
		nodes = append(nodes, x)
	})
	return nodes, counter
}

// ImportNode takes over a node of the daemon before, unless this version has no such node.
func (f *FS) ImportNode(x NodeHandover) {
	if n := f.nodeFromHandover(x); n != nil {
		f.nodes.Restore(x.ID, n, x.Lookups)
	}
}

// ImportNodeCounter takes over the counter of the ids, so that no id is given out twice.
func (f *FS) ImportNodeCounter(counter uint64) { f.nodes.RestoreCounter(counter) }

// exportNode returns the place of a node below .lockfs.
func (f *FS) exportNode(n controlNode) (x NodeHandover) {
	setLocks := func(d locksDir) {
		x.Entry, x.Ino, x.Own = heldName, d.ino, d.isDirLock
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

// nodeFromHandover returns the node that describeNode has described, or nil if this version has none.
func (f *FS) nodeFromHandover(x NodeHandover) controlNode {
	dir := locksDir{ino: x.Ino, showsWaiters: x.Entry == waitingName, isDirLock: x.Own}
	switch {
	case x.Entry == "":
		return rootDir{}
	case x.Entry == treeName:
		return treeDir{x.Ino}
	case x.Ino != 0 && x.File != "":
		return lockInfoFile{dir: dir, name: x.File}
	case x.Ino != 0:
		return dir
	case x.Entry == hostsName && x.File != "":
		return hostFile{name: x.File}
	}
	n, _ := rootDir{}.lookup(f, x.Entry)
	return n
}

// Export returns the stream for the next daemon.
func (s *CommandStream) Export() *CommandHandover {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := &CommandHandover{NonBlocking: !s.isBlocking, PollKey: s.waiters.Key(), Line: s.line, HasAnswer: s.command != nil}
	if s.command != nil {
		x.Answer = s.command.response
	}
	if s.reader != nil {
		x.IsHistory, x.UID, x.GID, x.Groups = true, s.reader.UID, s.reader.GID, s.reader.ListGroups()
	}
	return x
}

// Export returns the stream for the next daemon.
func (s *SnapshotStream) Export() *SnapshotHandover {
	return &SnapshotHandover{Rest: s.rest, Offset: s.offset, Failed: s.err != nil}
}

// ImportCommand returns a stream that the daemon before has exported.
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

// ImportSnapshot returns a stream that the daemon before has exported.
func ImportSnapshot(x *SnapshotHandover) *SnapshotStream {
	s := &SnapshotStream{pieces: make(chan []byte), closed: make(chan struct{}), rest: x.Rest, offset: x.Offset}
	if x.Failed {
		s.err = io.ErrUnexpectedEOF
	}
	close(s.pieces)
	return s
}
