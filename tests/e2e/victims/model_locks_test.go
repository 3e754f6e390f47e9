package victims

import (
	"slices"
	"strings"
)

type file struct {
	name    string
	isPosix bool // a program uses each file through one view
	ranges  []*rangeHolder
}

// openFile is an open file description, which all copies of a descriptor share.
type openFile struct {
	file            *file
	opener          *process
	isAlias         bool
	isReadable      bool
	isWritable      bool
	appends         bool
	isNew           bool // created with O_EXCL
	hasLockedAtOpen bool

	mode      string // of the lock; empty if there is none
	grant     grant
	isFlocked bool
	fcntlUse  fcntlUse
	listeners []*process

	isWritten        bool
	isClosedByOpener bool // the opener has closed at least one descriptor of it
	wasRedirection   bool // at some point, the opener had it only as standard output or error
	mayRefuseWrites  bool // a process that had it was killed
}

// grant says when a lock was granted. The times differ if it was converted or locked again.
type grant struct{ first, last int }

// fcntlUse is what the latest fcntl(2) call has left of an open file's byte ranges.
type fcntlUse int

const (
	fcntlUnused fcntlUse = iota
	fcntlExclusive
	fcntlSharedOrUnlocked
)

type waiter struct {
	process *process
	step    step
	file    *openFile
	mode    string
}

// rangeOwner is a process for POSIX locks, and an open file for OFD locks.
type rangeOwner struct {
	process  *process
	openFile *openFile
}

type rangeHolder struct {
	owner rangeOwner
	grant grant
	bytes [3]byteLock // the last one stands for the rest of the file
}

type byteLock struct {
	isExclusive bool
	source      *openFile // through which it was taken; nil if the byte is not locked
}

var compatibleModes = map[string]string{
	"nl": "nl cr cw pr pw ex",
	"cr": "nl cr cw pr pw",
	"cw": "nl cr cw",
	"pr": "nl cr pr",
	"pw": "nl cr",
	"ex": "nl",
}

func (f *openFile) isLocked() bool { return f.mode != "" && f.mode != "nl" }

func (f *openFile) acceptsWrites() bool {
	isPermitted := f.file.isPosix || f.mode == "pw" || f.mode == "ex"
	return f.isWritable && isPermitted && !f.mayRefuseWrites
}

func (m *model) open(p *process, s step) bool {
	path, isPosix := strings.CutPrefix(s.args[1], "posix/")
	name, options, isAlias := strings.Cut(path, "@")
	target, exists := m.files[name]
	if !exists {
		target = &file{name: name, isPosix: isPosix}
	}
	_, isNumberUsed := p.descriptors[s.number(0)]
	isMissing := !exists && !s.has("creat") && !s.has("create")
	if isNumberUsed || isMissing || (exists && s.has("excl")) || target.isPosix != isPosix {
		return false
	}
	if isAlias && target.findRanges(rangeOwner{process: p}) != nil {
		return false // see canLockRange
	}

	f := &openFile{
		file: target, opener: p, isAlias: isAlias, appends: s.has("append"), isNew: s.has("excl"),
		isReadable: !s.has("wronly"), isWritable: !s.has("rdonly"),
	}
	if s.has("notice") {
		f.listeners = []*process{p}
	}
	mode := ""
	switch {
	case isAlias:
		mode, _, _ = strings.Cut(options, ",")
	case !isPosix && s.has("wronly"):
		mode = "pw"
	case !isPosix && s.has("rdwr"):
		mode = "ex"
	}
	f.hasLockedAtOpen = mode != ""
	if f.hasLockedAtOpen && !m.request(waiter{p, s, f, mode}) {
		return false
	}
	m.files[name] = target
	m.openFiles = append(m.openFiles, f)
	p.descriptors[s.number(0)] = descriptor{f, s.has("cloexec")}
	return true
}

func (m *model) flock(p *process, f *openFile, s step) bool {
	if m.waiter != nil && m.waiter.file == f {
		return false
	}
	if s.has("un") {
		f.mode = ""
		if f.hasLockedAtOpen {
			f.mode = "nl"
		}
		f.isFlocked = false
		return true
	}
	mode := map[string]string{"ex": "ex", "sh": "pr"}[s.args[1]]
	if !m.request(waiter{p, s, f, mode}) {
		return false
	}
	f.isFlocked = true
	return true
}

// request grants a lock, or makes its process wait. It refuses the requests whose outcome would
// depend on the order of the queue or on deadlock detection, which other tests cover.
func (m *model) request(w waiter) bool {
	if m.waiter != nil && m.waiter.file.file == w.file.file {
		return false
	}
	if m.isGrantable(w) {
		m.grantLock(w)
		return true
	}
	if w.file.file.name != "a" || w.file.mode != "" || w.process.mayDeadlock() {
		return false
	}
	m.waiter = &w
	m.effect.waits = true
	return true
}

// mayDeadlock reports whether the process or one of its ancestors has a lock.
func (p *process) mayDeadlock() bool {
	for ; p != nil && !p.hasExited; p = p.parent {
		for _, d := range p.descriptors {
			if d.isLocked() {
				return true
			}
		}
	}
	return false
}

func (m *model) isGrantable(w waiter) bool {
	return !slices.ContainsFunc(m.openFiles, func(other *openFile) bool {
		isRival := other != w.file && other.file == w.file.file && other.isLocked()
		return isRival && !strings.Contains(compatibleModes[w.mode], other.mode)
	})
}

func (m *model) grantLock(w waiter) {
	if !w.file.isLocked() {
		w.file.grant.first = m.clock
	}
	w.file.grant.last = m.clock
	w.file.mode = w.mode
	m.effect.isGrant = true
}

func (m *model) serveWaiter() {
	if m.waiter == nil || !m.isGrantable(*m.waiter) {
		return
	}
	m.grantLock(*m.waiter)
	m.effect.wakes = m.waiter.process.name
	m.waiter = nil
}

// lockRange takes a lockf or ofd step.
func (m *model) lockRange(p *process, f *openFile, s step) bool {
	owner := rangeOwner{process: p}
	if s.call == "ofd" {
		owner = rangeOwner{openFile: f}
	}
	bytes := map[string][]int{"0": {0}, "1": {1}, "all": {0, 1, 2}}[s.args[2]]
	lock := byteLock{isExclusive: s.has("ex"), source: f}
	holder := f.file.findRanges(owner)
	if s.has("un") {
		lock = byteLock{}
		if holder == nil {
			return false // the rules do not say what an unlock without a lock means
		}
	} else if !canLockRange(owner, lock, bytes) {
		return false
	}
	if holder == nil {
		holder = &rangeHolder{owner: owner, grant: grant{first: m.clock}}
		f.file.ranges = append(f.file.ranges, holder)
	}

	var affected []*openFile
	if !s.has("sh") || f.hasExclusiveRange() { // a shared lock by itself neither asks nor withdraws
		affected = append(affected, f)
	}
	for _, i := range bytes {
		if previous := holder.bytes[i]; previous.isExclusive {
			affected = append(affected, previous.source)
		}
		holder.bytes[i] = lock
	}
	for _, source := range affected {
		source.updateFcntlUse()
	}
	if holder.bytes == [3]byteLock{} {
		f.file.releaseRanges(owner)
	}
	if !s.has("un") {
		holder.grant.last = m.clock
		m.effect.isGrant = true
	}
	return true
}

func canLockRange(owner rangeOwner, lock byteLock, bytes []int) bool {
	f := lock.source
	if (lock.isExclusive && !f.isWritable) || (!lock.isExclusive && !f.isReadable) {
		return false
	}
	// An alias is another inode to the kernel, and the manual does not say whether closing it
	// releases the POSIX locks on its file.
	if owner.process != nil {
		for _, d := range owner.process.descriptors {
			if d.isAlias && d.file == f.file {
				return false
			}
		}
	}
	for _, other := range f.file.ranges {
		for _, i := range bytes {
			isRival := other.owner != owner && other.bytes[i].source != nil
			if isRival && (lock.isExclusive || other.bytes[i].isExclusive) {
				return false
			}
		}
	}
	return true
}

func (f *openFile) updateFcntlUse() {
	f.fcntlUse = fcntlSharedOrUnlocked
	if f.hasExclusiveRange() {
		f.fcntlUse = fcntlExclusive
	}
}

func (f *openFile) hasExclusiveRange() bool {
	return slices.ContainsFunc(f.file.ranges, func(holder *rangeHolder) bool {
		return slices.Contains(holder.bytes[:], byteLock{isExclusive: true, source: f})
	})
}

func (f *file) findRanges(owner rangeOwner) *rangeHolder {
	for _, holder := range f.ranges {
		if holder.owner == owner {
			return holder
		}
	}
	return nil
}

func (f *file) releaseRanges(owner rangeOwner) {
	f.ranges = slices.DeleteFunc(f.ranges, func(h *rangeHolder) bool { return h.owner == owner })
}
