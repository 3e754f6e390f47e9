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
	// The inherited map caches the results of Has for descriptors that other processes opened. The
	// Opened field of each key is zeroed, so descriptors that differ only in that field share an
	// entry.
	inherited map[Descriptor]bool
	holders   map[[2]uint32]uint32 // the results of holderProcess, by the threads of the descriptor
	verified  map[File]bool        // files whose cached descriptors are known to be current
	lineage   []uint32             // nil: not read yet
	// isPartial is set if the files map came from the cache. The map then contains only the
	// descriptors that the process might have inherited.
	isPartial bool
	// isReadAgain is set once the files map has been reread from /proc because the cached copy was
	// stale. An Owner does this at most once.
	isReadAgain bool
	// startTick is when the process started, in clock ticks since boot. It is 0 until it has been
	// read.
	startTick uint64
	// fullScanLimit is the value of cache.lookups at which the extra work that CompareWithAll
	// allows must stop. Zero means that CompareWithAll has not been called.
	fullScanLimit uint64
}

// Owner returns an Owner, which tells whether open files belong to the given thread's process.
// requestFile is the file on which the thread is making its request, or zero if the thread has no
// descriptor for that file yet.
//
// Passing requestFile saves work. If the process has just one descriptor for that file, the request
// is using it. The process therefore cannot have inherited another lock on the file.
func (t *InheritanceCache) Owner(thread uint32, requestFile File) *Owner {
	return &Owner{cache: t, thread: thread, pid: Tgid(thread), requestFile: requestFile}
}

// Has reports whether the open file d belongs to the process. That is the case if one of its
// threads opened d, or if kcmp(2) shows that it inherited d. For most unrelated processes, Has
// takes less than 1 µs.
//
// The kernel does not say which processes share a given open file, so the result is approximate:
//
//   - The opener counts as the holder until the lock is released, even if it has closed its copy.
//   - If a process opens the same name several times, a child that shares one of those files
//     appears to share them all. Files opened over 20 ms after the child started are excluded; the
//     margin allows for imprecise start times.
//   - Heirs are recognized by comparing their descriptors with the opener's. That fails once
//     d.Opener and d.FallbackThread have exited or closed the file. (Copying an heir's descriptor
//     with pidfd_getfd(2) would work, but the daemon would then delay the last close.)
//   - To save time, Has may miss a detached heir unless CompareWithAll was called; see fewOpeners.
//
// The goroutine that reads the FUSE device must not call Has (see the package comment).
func (o *Owner) Has(d Descriptor) bool {
	if o.pid == 0 || d.Opener == 0 {
		return false
	}
	if o.hasThread(d.Opener) {
		return true
	}
	if d.FallbackThread != 0 && o.hasThread(d.FallbackThread) && o.holderOf(d) == o.pid {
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
		o.inherited = make(map[Descriptor]bool)
		o.verified = make(map[File]bool)
	}
	has, isOnlyOne := o.hasInherited(d)
	o.inherited[d] = has && !isOnlyOne // the opener's only open file cannot also be another lock's
	return has
}

// hasInherited reports whether o's process has inherited d, by comparing its descriptors with those
// of d's opener. isOnlyOne is true if the opener is known to have just one descriptor for the file.
// A match then accounts for only one lock.
func (o *Owner) hasInherited(d Descriptor) (has, isOnlyOne bool) {
	o.readFiles()
	fds := o.unmatchedOf(d.File)
	if len(fds) == 0 {
		return false, false
	}
	isOverBudget := len(o.holders) >= fewOpeners && o.cache.lookups.Load() >= o.fullScanLimit
	if isOverBudget && !o.isLikelyHeir(d, fds) {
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

	mayBeStale := o.isPartial && !o.isReadAgain && !o.verified[d.File]
	if mayBeStale && slices.ContainsFunc(fds, isStale) {
		o.cache.forget(o.pid, nil) // the process has closed or replaced the descriptor
		o.files = nil
		o.unmatched = nil
		o.isReadAgain = true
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

// fewOpeners limits the work of finding out which of many locks a process has inherited. To check a
// lock, Owner.Has reads the descriptors of the process that opened it. After this many processes,
// it does so only if a quick test (isLikelyHeir) suggests that the lock was inherited.
const fewOpeners = 8

// maxFullScanLookups is the number of extra descriptors that CompareWithAll allows Owner.Has to
// read.
const maxFullScanLookups = 1 << 15

// CompareWithAll makes Has slower but more thorough. Normally Has takes a shortcut once it has
// examined the open files of a few other processes (see fewOpeners). The shortcut misses a detached
// heir that has moved its inherited descriptor to another number. CompareWithAll turns the shortcut
// off until another maxFullScanLookups descriptors have been read.
func (o *Owner) CompareWithAll() { o.fullScanLimit = o.cache.lookups.Load() + maxFullScanLookups }

// isLikelyHeir guesses, in a few microseconds, whether o's process has inherited d. It returns true
// if d's opener is an ancestor of the process. It also returns true if one of the descriptor
// numbers in fds refers to the same open file in both processes.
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

// holderOf returns a live process that is known to have d, or 0 if there is none. It caches the
// result for all descriptors with the same opener.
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

// Files yields the open files through which the process might have inherited a lock, each with its
// number of descriptors. If the process has few descriptors, that includes nearly all of its files.
//
// The file of the current request (see [InheritanceCache.Owner]) is skipped if it has only one
// descriptor, since the request itself is using that one.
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

// keepUnmatched records which of the process's descriptors for a file have yet to be identified. It
// drops the last remaining descriptor of o.requestFile, because that one must belong to the lock
// request being handled.
func (o *Owner) keepUnmatched(file File, fds []uint32) {
	if len(fds) == 1 && file == o.requestFile {
		fds = nil
	}
	if o.unmatched == nil {
		o.unmatched = make(map[File][]uint32)
	}
	o.unmatched[file] = fds
}

// unmatchedOf returns the process's descriptors for a file, except for those whose origin is
// already known.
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
