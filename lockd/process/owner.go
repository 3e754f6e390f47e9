package process

import (
	"iter"
	"slices"
	"time"
)

// File identifies an inode as every process sees it: by the device number of the mount's super
// block (st_dev) and the inode number that FUSE reported.
type File struct {
	Dev, Ino uint64
}

// Descriptor identifies an open file by an inode and a thread. The thread belongs to a process that
// has the file open, and is usually the one that opened it.
type Descriptor struct {
	Opener         uint32
	FallbackThread uint32 // used once Opener has exited; 0: unknown
	File           File
	Opened         time.Duration // time of the open since boot; 0: unknown
}

// holderProcess returns a process that is known to have the descriptor, or 0 if no such process is
// left.
func (d Descriptor) holderProcess() uint32 {
	for _, tid := range [...]uint32{d.Opener, d.FallbackThread} {
		if pid := Tgid(tid); pid != 0 && !hasExited(pid) {
			return pid
		}
	}
	return 0
}

// Owner determines whether open files belong to a particular process. An Owner reads the process's
// descriptors only once, on first use. Its results become stale, so use it for a single decision
// and then discard it.
type Owner struct {
	cache       *InheritanceCache
	thread      uint32
	pid         uint32            // the thread's process; 0: it has exited or is not visible
	requestFile File              // see InheritanceCache.Owner
	threads     map[uint32]bool   // whether each thread belongs to the process
	files       map[File][]uint32 // descriptors of the process by inode; nil: not read yet
	unmatched   map[File][]uint32 // overrides files with the descriptors not yet matched
	// inherited caches the results of Has for files that other processes opened. The Opened field
	// of each key is zeroed, so descriptors that differ only in that field share an entry.
	inherited map[Descriptor]bool
	holders   map[[2]uint32]uint32 // the results of holderProcess, by the threads of the descriptor
	verified  map[File]bool        // files whose cached descriptors are known to be current
	lineage   []uint32             // nil: not read yet
	// isPartial is set if the files map came from the cache. The map then contains only the
	// descriptors that the process might have inherited.
	isPartial bool
	// isReadAgain is set once the cached descriptors have turned out to be stale and have been
	// reread. They are reread at most once, even if the process closes more of them later.
	isReadAgain bool
	// startTick is when the process started, in clock ticks since boot. It is 0 until it has been
	// read.
	startTick uint64
	// fullScanLimit bounds the thorough search that CompareWithAll enables. The search stops when
	// the cache's count of descriptors read (its lookups field) reaches this value. It is 0 if
	// CompareWithAll has not been called.
	fullScanLimit uint64
}

// Owner returns an Owner for the process that a thread belongs to. requestFile is the file on which
// the thread is making its request, or zero if the thread has no descriptor for that file yet.
//
// Passing requestFile saves work. If the process has just one descriptor for that file, it must be
// the one used for the request. The process then cannot have inherited any other lock on the file,
// so no descriptors need to be compared.
func (t *InheritanceCache) Owner(thread uint32, requestFile File) *Owner {
	return &Owner{cache: t, thread: thread, pid: Tgid(thread), requestFile: requestFile}
}

// Has reports whether the open file d belongs to the process. That is the case if one of its
// threads opened d, or if kcmp(2) shows that it inherited d. For most unrelated processes, Has
// takes less than 1 µs. Once it has inspected a few other processes (fewOpeners), it inspects only
// those that pass a quick test (isLikelyHeir), unless CompareWithAll was called.
//
// The kernel does not say which processes share a given open file. The process that opened d
// therefore counts as the holder until the lock is released, even if it has closed its copy. If
// that process has opened the same name several times, its descriptors cannot be told apart. A
// child that shares one of them then counts as the holder of all that were open when it started.
// Start times are imprecise, so this includes any that were opened up to 20 ms later.
//
// Has recognizes an heir by comparing its descriptors with those of the threads named in d. Once
// those threads have exited or closed the file, Has returns false even for their heirs. (The daemon
// could identify the open file only by copying an heir's descriptor with pidfd_getfd(2). But it
// would then hold a descriptor on its own mount, and would delay the last close.)
//
// The goroutine that reads the FUSE device must not call Has (see the package comment).
func (o *Owner) Has(d Descriptor) bool {
	if o.pid == 0 || d.Opener == 0 {
		return false
	}
	if o.hasThread(d.Opener) || d.FallbackThread != 0 && o.hasThread(d.FallbackThread) && o.holderOf(d) == o.pid {
		return true
	}
	if o.startedBefore(d) {
		return false
	}

	d.Opened = 0
	if has, isKnown := o.inherited[d]; isKnown {
		return has
	}
	if o.inherited == nil {
		o.inherited, o.verified = make(map[Descriptor]bool), make(map[File]bool)
	}
	has, isOnlyOne := o.hasInherited(d)
	o.inherited[d] = has && !isOnlyOne // the opener's only open file cannot also be another lock's
	return has
}

// hasInherited reports whether the process has inherited d. It compares the process's descriptors
// for d's inode with those of the process that opened d. isOnlyOne is true if the latter is known
// to have just one such descriptor.
func (o *Owner) hasInherited(d Descriptor) (has, isOnlyOne bool) {
	o.readFiles()
	fds := o.unmatchedOf(d.File)
	if len(fds) == 0 || len(o.holders) >= fewOpeners && o.cache.lookups.Load() >= o.fullScanLimit && !o.isLikelyHeir(d, fds) {
		return false, false
	}
	opener := o.holderOf(d)
	if opener == 0 {
		return false, false
	}

	isStale := func(fd uint32) bool { return !o.cache.stillRefersTo(o.pid, fd, d.File) }
	// An inherited descriptor keeps its number, so try that before reading all descriptors of the
	// opener.
	if o.isPartial && slices.ContainsFunc(fds, func(fd uint32) bool { return sameOpenFile(o.pid, fd, opener, fd) && !isStale(fd) }) {
		return true, false
	}

	if o.isPartial && !o.isReadAgain && !o.verified[d.File] && slices.ContainsFunc(fds, isStale) {
		o.cache.forget(o.pid, nil) // the process has closed or replaced the descriptor
		o.files, o.unmatched, o.isReadAgain = nil, nil, true
		o.readFiles()
		fds = o.unmatchedOf(d.File)
	}
	o.verified[d.File] = true

	theirs := o.cache.openerDescriptors(opener, d.File, o.startTick)
	matched, sure := matchAmong(o.pid, fds, opener, theirs)
	if len(matched) > 0 && o.fullScanLimit != 0 && !o.isOfLineage(opener) {
		o.noteOrigin(d.File, matched[0], opener, theirs)
	}
	if sure {
		o.keepUnmatched(d.File, subtractDescriptors(fds, matched))
	}
	return len(matched) > 0, sure
}

// fewOpeners limits the work of checking one process against open files that many other processes
// opened. Owner.Has reads the descriptors of this many openers unconditionally. After that, it
// reads an opener's descriptors only if a quick test (isLikelyHeir) suggests that the file was
// inherited.
const fewOpeners = 8

// maxFullScanLookups limits how many descriptors Owner.Has may read in its exhaustive search after
// a call to CompareWithAll.
const maxFullScanLookups = 1 << 15

// CompareWithAll makes Has slower but more thorough. Normally Has compares descriptors fully with
// only a few other processes (fewOpeners). After this call, it can recognize an inherited
// descriptor even if the heir is detached and has moved the descriptor to another number.
func (o *Owner) CompareWithAll() { o.fullScanLimit = o.cache.lookups.Load() + maxFullScanLookups }

// isLikelyHeir is a quick test of whether o's process may have inherited d. It takes a few
// microseconds. It returns true if the process that opened d is an ancestor of o's process. It also
// returns true if those two processes share an open file under one of the descriptor numbers in
// fds.
func (o *Owner) isLikelyHeir(d Descriptor, fds []uint32) bool {
	return slices.ContainsFunc(slices.Compact([]uint32{d.Opener, d.FallbackThread}), func(thread uint32) bool {
		return o.isOfLineage(thread) || slices.ContainsFunc(fds, func(fd uint32) bool { return sameOpenFile(o.pid, fd, thread, fd) })
	})
}

// isOfLineage reports whether a thread belongs to o's process or to one of that process's
// ancestors.
func (o *Owner) isOfLineage(thread uint32) bool {
	if Exists(thread) {
		return slices.Contains(o.Lineage(), thread)
	}
	return slices.ContainsFunc(o.Lineage(), func(pid uint32) bool { return isInGroup(pid, thread) })
}

// holderOf is like d.holderProcess, but caches the result for all descriptors with the same opener.
func (o *Owner) holderOf(d Descriptor) uint32 {
	threads := [2]uint32{d.Opener, d.FallbackThread}
	pid, isKnown := o.holders[threads]
	if !isKnown {
		if o.holders == nil {
			o.holders = make(map[[2]uint32]uint32)
		}
		pid = d.holderProcess()
		o.holders[threads] = pid
	}
	return pid
}

// startedBefore reports whether the process started before d was opened, in which case it cannot
// have inherited d. Most processes that compete for a lock are ruled out this way, so their
// descriptors need not be checked. (A descriptor received over a socket does not count as
// inherited.)
func (o *Owner) startedBefore(d Descriptor) bool {
	return d.Opened != 0 && o.findStart() && startedBefore(o.startTick, d.Opened)
}

// findStart loads the process's start time if necessary, and reports whether it is known.
func (o *Owner) findStart() bool {
	if o.startTick == 0 {
		var st stat
		if st.read(o.pid) != nil {
			return false
		}
		o.startTick = st.start
	}
	return true
}

// Process returns the PID, or 0 if the process has exited.
func (o *Owner) Process() uint32 { return o.pid }

// maxLineage limits the number of processes that Lineage reads.
const maxLineage = 64

// Lineage returns the process, its parent, its grandparent and so on. It reads at most 64 processes
// (maxLineage).
func (o *Owner) Lineage() []uint32 {
	if o.lineage == nil {
		for pid := o.pid; pid != 0 && len(o.lineage) < maxLineage; pid = Parent(pid) {
			o.lineage = append(o.lineage, pid)
		}
	}
	return slices.Clone(o.lineage)
}

// HasAllFiles reports whether Files yields all open files of the process. It is false for a process
// with many descriptors.
func (o *Owner) HasAllFiles() bool {
	if o.pid != 0 {
		o.readFiles()
	}
	return !o.isPartial
}

// Files yields each file that the process has open, along with how many descriptors refer to it. It
// skips the requestFile that was passed to [InheritanceCache.Owner], unless the process has a
// second descriptor for that file. If the process has many descriptors, Files yields only the files
// that the process might have inherited.
func (o *Owner) Files() iter.Seq2[File, int] {
	if o.pid != 0 {
		o.readFiles()
	}
	return func(yield func(File, int) bool) {
		for file, fds := range o.files {
			if len(o.unmatchedOf(file)) > 0 && !yield(file, len(fds)) {
				return
			}
		}
	}
}

// readFiles loads the process's descriptors, unless they are already loaded.
func (o *Owner) readFiles() {
	if o.files != nil {
		return
	}
	if !o.findStart() {
		o.files = map[File][]uint32{}
		return
	}
	o.files, o.isPartial = o.cache.inheritedFiles(o.pid, o.startTick)
	if !o.isPartial { // a cached list may lack the descriptor of the request, which is newer
		o.keepUnmatched(o.requestFile, o.files[o.requestFile])
	}
}

// keepUnmatched records which descriptors of a file still need checking, because they have not been
// traced to the process that opened them. If only one descriptor of o.requestFile remains, the
// process must be making its request on that one, so it is not recorded.
func (o *Owner) keepUnmatched(file File, fds []uint32) {
	if len(fds) == 1 && file == o.requestFile {
		fds = nil
	}
	if o.unmatched == nil {
		o.unmatched = make(map[File][]uint32)
	}
	o.unmatched[file] = fds
}

// unmatchedOf returns the process's descriptors for a file. It omits any that have already been
// traced to the process that opened them.
func (o *Owner) unmatchedOf(file File) []uint32 {
	if fds, ok := o.unmatched[file]; ok {
		return fds
	}
	return o.files[file]
}

// hasThread reports whether a thread belongs to the process.
func (o *Owner) hasThread(thread uint32) bool {
	if thread == o.thread {
		return true
	}
	same, ok := o.threads[thread]
	if !ok {
		if o.threads == nil {
			o.threads = make(map[uint32]bool)
		}
		same = isInGroup(o.pid, thread)
		o.threads[thread] = same
	}
	return same
}
