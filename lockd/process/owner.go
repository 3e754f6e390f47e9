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

// Descriptor identifies an open file by its inode and by a thread whose process has it, usually the
// one that opened it.
type Descriptor struct {
	Opener         uint32
	FallbackThread uint32 // used after Opener has ended; 0: unknown
	File           File
	Opened         time.Duration // time of the open since boot; 0: unknown
}

// holderProcess returns a process that is known to have the descriptor, or 0 if none is left.
func (d Descriptor) holderProcess() uint32 {
	for _, tid := range [...]uint32{d.Opener, d.FallbackThread} {
		if pid := Tgid(tid); pid != 0 && !hasExited(pid) {
			return pid
		}
	}
	return 0
}

// Owner determines which of many descriptors belong to one process. It reads the descriptors of
// that process once, when it first needs them. So it is for one decision and is not kept.
type Owner struct {
	cache       *InheritanceCache
	thread      uint32
	pid         uint32            // process of the thread; 0: it has ended or is not visible
	requestFile File              // see InheritanceCache.Owner
	threads     map[uint32]bool   // whether each thread belongs to the process
	files       map[File][]uint32 // descriptors of the process by inode; nil: not read yet
	unmatched   map[File][]uint32 // replaces entries of files of which some descriptors are matched
	// the answers of Has for other processes, whenever they opened the file
	inherited map[Descriptor]bool
	holders   map[[2]uint32]uint32 // the results of holderProcess, by the threads of the descriptor
	verified  map[File]bool        // all their descriptors in files are still open
	lineage   []uint32             // nil: not read yet
	// files come from the cache and contain only those that may be inherited
	isPartial bool
	// they were out of date; once is enough, however many descriptors the process goes on to close
	isReadAgain bool
	// when the process began, in clock ticks since boot; 0: not read yet
	startTick uint64
	// all openers are compared until the cache has read this many descriptors
	fullScanLimit uint64
}

// Owner returns the Owner for the process of a thread. requestFile is the file on whose
// descriptor the thread makes its request, or zero if it has none yet. If the process has no other
// descriptor of that file, every other open file of that inode belongs to a stranger, and the Owner
// need not compare them. The cache serves processes with many descriptors.
func (t *InheritanceCache) Owner(thread uint32, requestFile File) *Owner {
	return &Owner{cache: t, thread: thread, pid: Tgid(thread), requestFile: requestFile}
}

// Has reports whether the descriptor d counts as the process's own. That is so if one of its
// threads opened it, or if the process has inherited the same open file, which kcmp(2) tells. For
// most strangers it takes less than 1 µs. After fewOpeners other processes it looks only at those
// for which isLikelyHeir holds, unless CompareWithAll was called.
//
// The kernel does not tell which processes have a descriptor. So the opener counts as the holder
// until the lock is released, even if it has closed its copy. If it has opened one name several
// times, a child that shares one of these descriptors counts as the holder of all that were opened
// before the child began, or up to 20 ms later.
//
// There is nothing to compare with once Opener and FallbackThread have ended or closed the file.
// The answer is then false, and their other heirs count as strangers. (The daemon could identify
// the open file only by a copy of an heir's descriptor, by pidfd_getfd(2). It would then have a
// file of its own mount open and delay the last close.) The goroutine that reads the FUSE device
// must not call Has (see the package comment).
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
	o.inherited[d] = has && !isOnlyOne // an open file has one lock
	return has
}

// hasInherited reports whether the process shares an open file of d's inode with d's opener, and
// whether the opener is known to have no other.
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

// fewOpeners is the number of other processes whose descriptors are read without a sign that they
// share one.
const fewOpeners = 8

// maxFullScanLookups is the number of descriptors that CompareWithAll may cost.
const maxFullScanLookups = 1 << 15

// CompareWithAll lets Has read the descriptors of more than fewOpeners. So it also finds a
// descriptor that the process has moved to another number after it left its parents.
func (o *Owner) CompareWithAll() { o.fullScanLimit = o.cache.lookups.Load() + maxFullScanLookups }

// isLikelyHeir reports whether d's opener is an ancestor, or has one of the process's descriptors
// under the same number. It takes a few µs.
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

// holderOf is holderProcess, which it calls once for all descriptors of an opener.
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

// startedBefore reports whether the process began before the file was opened. Then it cannot have
// inherited it. For most processes that compete for a lock this replaces a check of each of their
// descriptors. (A descriptor received through a socket is not inherited.)
func (o *Owner) startedBefore(d Descriptor) bool {
	return d.Opened != 0 && o.findStart() && startedBefore(o.startTick, d.Opened)
}

// findStart reads when the process began, and reports whether that is known.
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

// Process returns the process, or 0 if it has ended.
func (o *Owner) Process() uint32 { return o.pid }

// maxLineage is the number of processes that Lineage reads at most.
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

// HasAllFiles reports whether Files returns all open files. It does not for a process with many
// descriptors.
func (o *Owner) HasAllFiles() bool {
	if o.pid != 0 {
		o.readFiles()
	}
	return !o.isPartial
}

// Files returns the files that the process has open and its number of descriptors for each. It
// leaves out a file if the only one is that of its request. For a process with many descriptors
// these are only the ones that it may have inherited.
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

// readFiles reads the descriptors of the process.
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

// keepUnmatched replaces the descriptors of a file by those that are not matched yet.
func (o *Owner) keepUnmatched(file File, fds []uint32) {
	if len(fds) == 1 && file == o.requestFile {
		fds = nil
	}
	if o.unmatched == nil {
		o.unmatched = make(map[File][]uint32)
	}
	o.unmatched[file] = fds
}

// unmatchedOf returns the descriptors of a file that are not matched yet.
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
