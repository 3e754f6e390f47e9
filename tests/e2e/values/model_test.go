package values

import (
	"slices"
	"strings"
)

// model is one file as the manual describes it. It shares no code with the file system.
type model struct {
	value       string
	isValid     bool
	descriptors []descriptor
}

// descriptor is one process's reference to an open file.
type descriptor struct {
	*openFile
	pid  int
	name string
}

type lockState int

const (
	lockFree  lockState = iota // a plain reader
	unlocked                   // NL
	shared                     // PR
	exclusive                  // PW or EX, held or borrowed
	lost
)

// openFile is an open file description.
type openFile struct {
	opener    int
	canRead   bool
	isAppend  bool
	lock      lockState
	lender    *openFile // set for NAME@pw,held
	offset    int
	draft     *draft
	hasGap    bool // a write was discarded or refused, and no new value has been started
	hasFailed bool // it has marked the value
	usesEnd   bool // it has appended to, sought or moved the end of the file
	lastRead  readWindow
}

// draft is a value that a writer is putting together.
type draft struct {
	base        string // the value when the draft began
	text        string
	onlyAppends bool
	writers     []int // empty if there was only O_TRUNC
}

// readWindow is the part of a version that a reader got last.
type readWindow struct {
	version    string
	start, end int
}

// holder returns the open file that keeps writers out, or nil.
func (m *model) holder() *openFile {
	for _, d := range m.descriptors {
		if d.lender == nil && (d.lock == shared || d.lock == exclusive) {
			return d.openFile
		}
	}
	return nil
}

// borrower returns the open file that writes under f's lock, or nil.
func (m *model) borrower(f *openFile) *openFile {
	for _, d := range m.descriptors {
		if d.lender == f && d.lock == exclusive {
			return d.openFile
		}
	}
	return nil
}

// contents returns the value as it appears through f.
func (m *model) contents(f *openFile) string {
	if f.draft != nil {
		return f.draft.text
	}
	return m.value
}

func (m *model) open(d descriptor, truncates bool) {
	if truncates {
		d.draft = &draft{base: m.value}
	}
	m.descriptors = append(m.descriptors, d)
}

// edit returns the draft that a write through d changes, or nil if the write must fail.
func (m *model) edit(d descriptor) *draft {
	if d.lock != exclusive || d.hasGap {
		return nil
	}
	if d.draft == nil {
		d.draft = &draft{base: m.value, text: m.value, onlyAppends: d.isAppend}
	}
	if len(d.draft.writers) == 0 {
		d.draft.base = m.value
	}
	d.draft.writers = append(d.draft.writers, d.pid)
	return d.draft
}

func padded(text string, size int) string {
	return text + strings.Repeat("\x00", max(0, size-len(text)))
}

func (m *model) write(d descriptor, text string) (isAccepted bool) {
	next := m.edit(d)
	if next == nil {
		return false
	}
	if d.isAppend {
		d.offset = len(next.text)
	}
	end := d.offset + len(text)
	old := padded(next.text, end)
	next.text = old[:d.offset] + text + old[end:]
	d.offset = end
	return true
}

func (m *model) truncate(d descriptor, size int) (isAccepted bool) {
	if size == 0 && d.lock == exclusive {
		d.hasGap = false
	}
	d.usesEnd = d.usesEnd || size > len(m.value)
	next := m.edit(d)
	if next == nil {
		return false
	}
	next.text = padded(next.text, size)[:size]
	next.onlyAppends = false
	return true
}

func (m *model) set(f *openFile, text string) (isAccepted bool) {
	if f.lock != exclusive {
		return false
	}
	f.hasGap = false
	f.draft = &draft{base: m.value, text: text, writers: []int{f.opener}}
	return m.commit(f)
}

func (m *model) exceedLimit(f *openFile) {
	if f.lock == exclusive {
		m.discard(f)
		f.hasGap = true
	}
}

// discard is the second rule: whatever drops accepted writes marks the value.
func (m *model) discard(f *openFile) {
	if f.draft != nil {
		f.draft = nil
		f.hasGap = true
		f.hasFailed = true
		m.isValid = false
	}
}

// cancelTruncation keeps a lender's truncation from taking the place of its borrower's lost value.
func (m *model) cancelTruncation(borrower *openFile) {
	if d := borrower.lender.draft; borrower.hasFailed && d != nil && len(d.writers) == 0 {
		m.discard(borrower.lender)
	}
}

// mayCutCopies reports whether sendfile(2) without a lock may go by a writer's smaller size.
func (m *model) mayCutCopies() bool {
	return slices.ContainsFunc(m.descriptors, func(d descriptor) bool {
		return d.usesEnd && len(m.contents(d.openFile)) < len(m.value)
	})
}

// commit stores f's draft, if it has one. It returns false if the draft is lost instead.
func (m *model) commit(f *openFile) bool {
	if borrower := m.borrower(f); borrower != nil {
		m.cancelTruncation(borrower)
	}
	switch {
	case f.draft == nil:
		return true
	case f.draft.onlyAppends:
		m.value += f.draft.text[len(f.draft.base):]
	case f.draft.base == m.value:
		m.value = f.draft.text
	default:
		m.discard(f)
		return false
	}
	m.isValid = true
	f.draft = nil

	if f.lender != nil && f.lender.draft != nil {
		f.lender.hasGap = true
		f.lender.draft = nil
	}
	return true
}

// setLock changes f's lock. Drafts and loans do not outlast a write lock.
func (m *model) setLock(f *openFile, next lockState) {
	if next != exclusive {
		m.discard(f)
		if f.lender != nil && f.lock == exclusive {
			m.cancelTruncation(f)
		}
		if borrower := m.borrower(f); borrower != nil {
			m.setLock(borrower, lost)
		}
	}
	f.lock = next
}

func (m *model) revoke(f *openFile) {
	if f.lock == exclusive {
		m.isValid = false
	}
	m.setLock(f, lost)
}

func (d descriptor) hasWritten() bool {
	return d.draft != nil && slices.Contains(d.draft.writers, d.pid)
}

// remove drops a descriptor, and reports whether it was the last one of its open file.
func (m *model) remove(d descriptor) (wasLast bool) {
	m.descriptors = slices.DeleteFunc(m.descriptors, func(other descriptor) bool { return other == d })
	return !slices.ContainsFunc(m.descriptors, func(other descriptor) bool { return other.openFile == d.openFile })
}

// close returns false if the caller's own writes could not be committed.
func (m *model) close(d descriptor) bool {
	isCommitted := !d.hasWritten() || m.commit(d.openFile)
	if m.remove(d) {
		m.commit(d.openFile)
		m.setLock(d.openFile, lost)
	}
	return isCommitted
}

func (m *model) descriptorsOf(pid int) []descriptor {
	return slices.DeleteFunc(slices.Clone(m.descriptors), func(d descriptor) bool { return d.pid != pid })
}

func (d descriptor) commitsAtExit() bool {
	if d.draft != nil && len(d.draft.writers) == 0 {
		return d.lender != nil && d.pid == d.opener
	}
	return d.hasWritten()
}

// isExitOrdered reports whether an exit has the same result in whatever order the kernel closes the
// process's descriptors.
func (m *model) isExitOrdered(pid int) bool {
	for _, d := range m.descriptorsOf(pid) {
		if d.lender != nil && d.draft != nil {
			return d.commitsAtExit() && d.lender.draft == nil
		}
	}
	return true
}

func (m *model) exit(pid int) {
	for _, d := range m.descriptorsOf(pid) {
		if d.commitsAtExit() {
			m.commit(d.openFile)
		}
	}
	for _, d := range m.descriptorsOf(pid) {
		m.close(d)
	}
}

func (m *model) kill(pid int) {
	for _, d := range m.descriptorsOf(pid) {
		if d.lock == exclusive && (d.pid == d.opener || d.hasWritten()) {
			m.discard(d.openFile)
			d.hasFailed = true
			m.isValid = false
		}
	}
	for _, d := range m.descriptorsOf(pid) {
		if m.remove(d) {
			m.setLock(d.openFile, lost)
		}
	}
}

// read is the third rule: a reader that continues, or that seeks back within what it has just read,
// stays on its version.
func (m *model) read(f *openFile, count int) string {
	version := m.value
	if f.lastRead.start < f.offset && f.offset <= f.lastRead.end {
		version = f.lastRead.version
	}
	text := version[min(f.offset, len(version)):min(f.offset+count, len(version))]
	f.lastRead = readWindow{version: version, start: f.offset, end: f.offset + len(text)}
	f.offset += len(text)
	return text
}
