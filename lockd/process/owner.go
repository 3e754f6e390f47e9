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

// Descriptor identifies an open file by its inode and by a thread of a process that has it open.
// That is usually the thread that opened it.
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

// Owner determines which of many open files belong to one process. It reads the process's
// descriptors once, when it first needs them, so it should be used for a single decision and then
// discarded.
type Owner struct {
	cache       *InheritanceCache
	thread      uint32
	pid         uint32            // the thread's process; 0: it has exited or is not visible
	requestFile File              // see InheritanceCache.Owner
	threads     map[uint32]bool   // whether each thread belongs to the process
	files       map[File][]uint32 // descriptors of the process by inode; nil: not read yet
	unmatched   map[File][]uint32 // overrides files with the descriptors not yet matched
	// cached results of Has for files that other processes opened; the keys omit Opened
	inherited map[Descriptor]bool
	holders   map[[2]uint32]uint32 // the results of holderProcess, by the threads of the descriptor
	verified  map[File]bool        // files whose cached descriptors are known to be current
	lineage   []uint32             // nil: not read yet
	// files came from the cache, and contains only descriptors that may be inherited
	isPartial bool
	// isReadAgain is set once the cached descriptors have turned out to be stale and have been
	// reread. They are reread at most once, however many of them the process closes later.
	isReadAgain bool
	// when the process started, in clock ticks since boot; 0: not read yet
	startTick uint64
	// fullScanLimit is the value of cache.lookups at which Has stops comparing descriptors with
	// every opener. See CompareWithAll.
	fullScanLimit uint64
}

// Owner returns an Owner for the process that a thread belongs to. requestFile is the file on which
// the thread is making its request, or zero if the thread has no descriptor for that file yet. It
// saves work: if the request's descriptor is the process's only one for the file, then the file's
// other descriptors belong to other processes and need not be compared.
func (t *InheritanceCache) Owner(thread uint32, requestFile File) *Owner {
	return &Owner{cache: t, thread: thread, pid: Tgid(thread), requestFile: requestFile}
}

// Has reports whether the open file d belongs to the process: either one of its threads opened it,
// or it inherited the open file, as determined by kcmp(2). For most unrelated processes this takes
// less than 1 µs. After inspecting a few other processes (fewOpeners), Has inspects only those for
// which isLikelyHeir is true, unless CompareWithAll was called.
//
// The kernel does not say which processes have an open file. The opener therefore counts as the
// holder until the lock is released, even if it has closed its copy. If the opener has opened the
// same name several times, its descriptors cannot be told apart. A child that shares one of them
// then counts as the holder of all those that were opened before the child started, or up to 20 ms
// later.
//
// Once Opener and FallbackThread have exited or closed the file, there is nothing to compare with,
// so Has returns false even for their heirs. (The daemon could identify the open file only by
// copying an heir's descriptor with pidfd_getfd(2). It would then have a file on its own mount
// open, and would delay the last close.)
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

// hasInherited reports whether the process has a descriptor of d's inode that it shares with the
// process that opened d. isOnlyOne is true if the opener is known to have just one descriptor of
// that inode.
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

// fewOpeners limits how many other processes Owner.Has inspects unconditionally. After that many,
// it reads another process's descriptors only if a quick test (isLikelyHeir) suggests that one of
// them was inherited.
const fewOpeners = 8

// maxFullScanLookups limits how many descriptors Owner.Has may read in its exhaustive search after
// a call to CompareWithAll.
const maxFullScanLookups = 1 << 15

// CompareWithAll lifts the limit (fewOpeners) on how many other processes Has inspects. Has can
// then recognize an inherited descriptor even if the process is detached from its opener and has
// moved the descriptor to another number.
func (o *Owner) CompareWithAll() { o.fullScanLimit = o.cache.lookups.Load() + maxFullScanLookups }

// isLikelyHeir is a quick test, taking a few microseconds, of whether the process may have
// inherited d. It returns true if d's opener is an ancestor of the process. It also returns true if
// one of the descriptor numbers in fds refers to the same open file in both processes.
func (o *Owner) isLikelyHeir(d Descriptor, fds []uint32) bool {
	return slices.ContainsFunc(slices.Compact([]uint32{d.Opener, d.FallbackThread}), func(thread uint32) bool {
		return o.isOfLineage(thread) || slices.ContainsFunc(fds, func(fd uint32) bool { return sameOpenFile(o.pid, fd, thread, fd) })
	})
}

// isOfLineage reports whether a thread belongs to the process or to an ancestor.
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
// have inherited d. This test rules out most processes that compete for a lock, without checking
// each of their descriptors. (A descriptor received over a socket does not count as inherited.)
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

// Lineage returns the process and its nearest ancestors.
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
// skips the file on which the request is made, unless the process has another descriptor for it.
// For a process with many descriptors, it yields only the files that may be inherited.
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

// keepUnmatched records which of the process's descriptors of a file have not been matched to an
// opener yet. If only one descriptor of o.requestFile remains, it must be the one on which the
// process is making its request, so it is not recorded.
func (o *Owner) keepUnmatched(file File, fds []uint32) {
	if len(fds) == 1 && file == o.requestFile {
		fds = nil
	}
	if o.unmatched == nil {
		o.unmatched = make(map[File][]uint32)
	}
	o.unmatched[file] = fds
}

// unmatchedOf returns those of the process's descriptors of a file that have not been matched to an
// opener yet.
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
