package search

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/process"
)

// A Query asks for the targets of some grants.
type Query struct {
	Table *fencetable.Table
	// Grants must each have their LostAt, which is the present time for a lock that is not lost yet.
	Grants []fencetable.Copy[fencetable.Grant]
	// HasDaemonExited means that all files in the fence table are disconnected.
	HasDaemonExited bool
	// SkipsEndedMounts means that the grants of disconnected files get no targets.
	SkipsEndedMounts bool
	// Spared lists the daemon and its guard.
	Spared []uint32

	// found has the processes that the previous run found for each file. Without it, a file whose
	// processes have been killed could be given the description of a bystander.
	found map[fencetable.FileID][]uint32
}

// A search holds what Run has found so far.
type search struct {
	Query
	*processes
	files      map[fencetable.FileID]fencetable.Copy[fencetable.File] // all that are open on the grants' inodes
	references map[process.File][]process.Reference
	deadMounts deadMounts
	mounts     mountTables
}

// Run returns the targets of each grant. Later runs of q, or of a copy, build on what it has found.
func (q *Query) Run() []Targets {
	s := search{Query: *q, processes: newProcesses(), deadMounts: deadMounts{}, mounts: mountTables{}}
	inodes := map[process.File]bool{}
	for _, h := range q.Grants {
		inodes[inodeOf(h.Data.File)] = false
	}
	s.readFiles(inodes)

	// The locks of the packages need no look at anybody's descriptors.
	clear(inodes)
	for _, h := range q.Grants {
		if file, isOpen := s.files[h.Data.File]; isOpen && !s.isExempt(h, file) {
			inodes[inodeOf(h.Data.File)] = s.isDisconnected(file)
		}
	}
	all := make([]Targets, len(q.Grants))
	if len(inodes) == 0 {
		return all
	}

	// A descriptor is in the fence table before a process has it. Reading the fence table after /proc
	// therefore accounts for every descriptor that is still open afterwards.
	s.readReferences(inodes)
	s.readFiles(inodes)
	descriptions := s.matchAll(inodes)
	q.found = map[fencetable.FileID][]uint32{}
	for id, d := range descriptions {
		q.found[id] = d.pids()
	}
	for i, h := range q.Grants {
		file, isOpen := s.files[h.Data.File]
		switch d := descriptions[h.Data.File]; {
		case !isOpen || s.isExempt(h, file):
		case d != nil:
			all[i] = s.findTargets(h, file, d)
		default:
			all[i].IsOpening = s.mayBeOpening(file)
		}
	}
	return all
}

// mayBeOpening reports whether the opener of a file that nobody has may be about to get it.
func (s *search) mayBeOpening(file fencetable.Copy[fencetable.File]) bool {
	opener := file.Data.Opener
	isExpected := !file.Flags.Has(fencetable.OpenerClosed) && !s.isDisconnected(file)
	return isExpected && s.mayHaveStartedBefore(opener, file.Data.ID.Opened) && maySignal(opener)
}

func inodeOf(id fencetable.FileID) process.File { return process.File{Dev: id.Dev, Ino: id.Node} }

func (s *search) readFiles(inodes map[process.File]bool) {
	s.files = map[fencetable.FileID]fencetable.Copy[fencetable.File]{}
	for file := range fencetable.All[fencetable.File](s.Table) {
		if _, isWanted := inodes[inodeOf(file.Data.ID)]; isWanted {
			s.files[file.Data.ID] = file.Copy
		}
	}
}

func (s *search) isDisconnected(file fencetable.Copy[fencetable.File]) bool {
	return s.HasDaemonExited || file.Flags.Has(fencetable.Disconnected)
}

// isExempt reports whether nobody is terminated for the file's lock, whoever has it open.
func (s *search) isExempt(grant fencetable.Copy[fencetable.Grant], file fencetable.Copy[fencetable.File]) bool {
	isOnlyTold := s.hasListener(file.Data) && !file.Flags.Has(fencetable.Promised)
	isSkipped := s.SkipsEndedMounts && s.isDisconnected(file)
	return file.Flags.Spares(grant.Flags) || isOnlyTold || isSkipped
}

func (s *search) hasListener(file fencetable.File) bool {
	return file.Listeners.Any(func(p fencetable.Listener) bool { return s.mayHaveStartedBefore(p.PID, p.SeenAt) })
}

// readReferences finds the descriptors of the given inodes. It skips the processes that are too old
// to have inherited one, which may have millions of descriptors between them.
func (s *search) readReferences(inodes map[process.File]bool) {
	firstOpen := time.Duration(1<<63 - 1)
	known := map[uint32]bool{}
	for id, file := range s.files {
		firstOpen = min(firstOpen, id.Opened)
		known[file.Data.Opener] = true
		known[process.Tgid(file.Data.Requester)] = true
	}
	for _, h := range s.Grants {
		known[h.Data.PID] = true
	}

	s.references = map[process.File][]process.Reference{}
	pids := slices.DeleteFunc(process.List(), func(pid uint32) bool { return !known[pid] && !s.mayHaveStartedAfter(pid, firstOpen) })
	for _, ofProcess := range process.ReadReferencesWithin(pids, maxCallTime) {
		for inode, references := range ofProcess {
			needsDeadMount, isWanted := inodes[inode]
			if isWanted && (!needsDeadMount || s.deadMounts.has(inode.Dev, references[0])) {
				s.references[inode] = append(s.references[inode], references...)
			}
		}
	}
}

// matchAll returns the description of each open file that some process still has.
func (s *search) matchAll(inodes map[process.File]bool) map[fencetable.FileID]*description {
	ids := map[process.File][]fencetable.FileID{}
	for id, file := range s.files {
		if s.isDisconnected(file) == inodes[inodeOf(id)] {
			ids[inodeOf(id)] = append(ids[inodeOf(id)], id)
		}
	}

	found := map[fencetable.FileID]*description{}
	for inode, references := range s.references {
		var files []openFile
		for _, id := range ids[inode] {
			files = append(files, s.describeFile(s.files[id]))
		}
		descriptions := s.group(inode, references)
		var candidates []candidate
		for _, d := range descriptions {
			candidates = append(candidates, s.describeCandidate(d))
		}
		for i, c := range match(files, candidates) {
			if c != unmatched {
				found[ids[inode][i]] = descriptions[c]
			}
		}
	}
	return found
}

func (s *search) describeFile(file fencetable.Copy[fencetable.File]) openFile {
	f := openFile{
		opened: file.Data.ID.Opened, closed: file.Data.ClosedAt, flags: file.Flags, group: file.Data.Group,
		requester: process.Tgid(file.Data.Requester), heirs: slices.Clone(s.found[file.Data.ID]),
	}
	for _, pid := range file.Data.Heirs {
		if s.mayHaveStartedBefore(pid, f.closed) { // otherwise its PID has been reused
			f.heirs = append(f.heirs, pid)
		}
	}
	if s.mayHaveStartedBefore(file.Data.Opener, f.opened) {
		f.opener = file.Data.Opener
	}
	return f
}

func (s *search) describeCandidate(d *description) candidate {
	c := candidate{access: d.access, startedBy: map[uint32]time.Duration{}}
	for _, pid := range d.pids() {
		if l := s.lineageOf(pid); l != nil {
			_, c.startedBy[pid] = l.Started()
			c.groups = append(c.groups, process.Group(pid))
		}
	}
	if len(c.startedBy) == 0 {
		c.access = 0 // it has been closed
	}
	return c
}

// InUse returns those of the given files whose inode some process has open on a mount that has ended.
func InUse(files []fencetable.FileID) map[fencetable.FileID]bool {
	byInode := map[process.File][]fencetable.FileID{}
	for _, id := range files {
		byInode[inodeOf(id)] = append(byInode[inodeOf(id)], id)
	}
	found, dead := map[fencetable.FileID]bool{}, deadMounts{}
	if len(files) == 0 {
		return found
	}
	for _, ofProcess := range process.ReadReferencesWithin(process.List(), maxCallTime) {
		for inode, references := range ofProcess {
			if len(byInode[inode]) > 0 && dead.has(inode.Dev, references[0]) {
				for _, id := range byInode[inode] {
					found[id] = true
				}
				delete(byInode, inode)
			}
		}
	}
	return found
}
