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
	syncers     []int // the processes that have called fsync(2)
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
	opener     int
	canRead    bool
	isAppend   bool
	lock       lockState
	lender     *openFile // set for NAME@pw,held
	offset     int
	draft      *draft
	hasGap     bool  // a write was discarded or refused, and no new value has been started
	mayAppend  bool  // the gap has cost only appends
	untold     []int // the writers whose close(2) has yet to report the gap
	isRefusing bool  // no writer has closed the file since a refusal, so further ones count too
	hasFailed  bool  // it has marked the value
	usesEnd    bool  // it has appended to, sought or moved the end of the file
	lastRead   readWindow

	// isRedirection is set for a plain write-only open that was never flocked, and for NAME@pw,held,
	// unless they append. Only the opener's last close commits, and only its death discards the draft.
	// Either ends the redirection.
	isRedirection bool
	leftovers     []int // the others who had written by then, until their next close
}

// draft is a value that a writer is putting together.
type draft struct {
	base        string // the value when the draft began
	text        string
	onlyAppends bool
	writers     []int    // empty if there was only O_TRUNC
	appends     []string // if onlyAppends, what each entry of writers has appended

	hasKilledWriter bool
}

// formerWriter stands in draft.writers for a process that has no descriptor anymore.
const formerWriter = -1

func (d *draft) forgetWriter(pid int) {
	for i, writer := range d.writers {
		if writer == pid {
			d.writers[i] = formerWriter
		}
	}
}

func (d *draft) writersExcept(pid int) []int {
	return slices.DeleteFunc(slices.Clone(d.writers), func(writer int) bool { return writer == pid || writer == formerWriter })
}

// readWindow is the part of a version that a reader got last.
type readWindow struct {
	version    string
	start, end int
	isAtEOF    bool // version is then the value that the reader saw last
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
	if d.lock != exclusive {
		return nil
	}
	if d.hasGap {
		if d.isRefusing {
			d.untold = append(d.untold, d.pid)
		}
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

func (f *openFile) startOver() {
	f.hasGap = false
	f.untold = nil
	f.isRefusing = false
	f.leftovers = nil
	if f.draft != nil {
		f.draft.hasKilledWriter = false
	}
}

// tellOfGap is called when d's process closes it, or is killed.
func (d descriptor) tellOfGap() {
	if slices.Contains(d.untold, d.pid) {
		d.untold = slices.DeleteFunc(d.untold, func(pid int) bool { return pid == d.pid })
		d.isRefusing = false
	}
}

func padded(text string, size int) string {
	return text + strings.Repeat("\x00", max(0, size-len(text)))
}

func (m *model) write(d descriptor, text string) (isAccepted bool) {
	if d.isAppend && d.lock == exclusive && d.mayAppend && len(d.untold) == 0 {
		d.startOver()
	}
	next := m.edit(d)
	if next == nil {
		return false
	}
	if d.isAppend {
		d.offset = len(next.text)
		next.appends = append(next.appends, text)
	}
	end := d.offset + len(text)
	old := padded(next.text, end)
	next.text = old[:d.offset] + text + old[end:]
	d.offset = end
	return true
}

func (m *model) truncate(d descriptor, size int) (isAccepted bool) {
	if size == 0 && d.lock == exclusive {
		d.startOver()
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
	f.startOver()
	f.draft = &draft{base: m.value, text: text, writers: []int{f.opener}}
	return m.commit(f)
}

func (m *model) exceedLimit(d descriptor) {
	if d.hasGap || d.lock != exclusive {
		m.edit(d)
		return
	}
	hadDraft := d.draft != nil
	m.discard(d.openFile)
	d.hasGap = true
	d.mayAppend = !hadDraft
	d.untold = append(d.untold, d.pid)
	d.isRefusing = true
}

// discard is the second rule: whatever drops accepted writes marks the value.
func (m *model) discard(f *openFile) {
	if f.draft != nil {
		f.mayAppend = f.draft.onlyAppends
		f.untold = f.draft.writers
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
	m.isValid = !f.draft.hasKilledWriter
	f.hasFailed = f.hasFailed || f.draft.hasKilledWriter
	f.draft = nil

	if f.lender != nil && f.lender.draft != nil {
		f.lender.hasGap = true
		f.lender.mayAppend = f.lender.draft.onlyAppends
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

// close returns false if the caller must learn that its commit has failed.
func (m *model) close(d descriptor) bool {
	wasLast := m.remove(d)
	d.leftovers = slices.DeleteFunc(d.leftovers, func(pid int) bool { return pid == d.pid })
	hasCopy := slices.ContainsFunc(m.descriptorsOf(d.pid), func(other descriptor) bool { return other.openFile == d.openFile })

	isCommitted := true
	switch {
	case !d.isRedirection:
		isCommitted = !d.hasWritten() || m.commit(d.openFile)
	case hasCopy:
	case d.pid == d.opener:
		isCommitted = m.endRedirection(d.openFile)
	case d.draft != nil:
		d.draft.forgetWriter(d.pid)
	}
	d.tellOfGap()
	if wasLast {
		m.commit(d.openFile)
		m.setLock(d.openFile, lost)
	}
	return isCommitted
}

func (m *model) endRedirection(f *openFile) (isCommitted bool) {
	f.isRedirection = false
	if f.draft != nil {
		f.leftovers = f.draft.writersExcept(f.opener)
	}
	return m.commit(f)
}

func (m *model) isShared(d descriptor) bool {
	return slices.ContainsFunc(m.descriptors, func(other descriptor) bool { return other.openFile == d.openFile && other.pid != d.pid })
}

// hasFormerWriters reports whether some open file that could write has no write lock. The daemon may
// mistake its descriptors for those of a redirection, and then commits only after the last close has
// returned.
func (m *model) hasFormerWriters() bool {
	return slices.ContainsFunc(m.descriptors, func(d descriptor) bool { return d.lock != lockFree && d.lock != exclusive })
}

func (m *model) descriptorsOf(pid int) []descriptor {
	return slices.DeleteFunc(slices.Clone(m.descriptors), func(d descriptor) bool { return d.pid != pid })
}

func (m *model) commitsAtExit(d descriptor) bool {
	if d.isRedirection {
		return d.pid == d.opener
	}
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
			return m.commitsAtExit(d) && d.lender.draft == nil
		}
	}
	return true
}

func (m *model) exit(pid int) {
	for _, d := range m.descriptorsOf(pid) {
		switch {
		case !m.commitsAtExit(d):
		case d.isRedirection:
			m.endRedirection(d.openFile)
		default:
			m.commit(d.openFile)
		}
	}
	for _, d := range m.descriptorsOf(pid) {
		m.close(d)
	}
}

// discardWritesOf discards a killed process's draft. Appends are independent of each other, so those
// of other processes stay, unless it is the holder that was killed.
func (m *model) discardWritesOf(d descriptor) {
	if old := d.draft; old != nil && old.onlyAppends && d.pid != d.opener {
		kept := &draft{base: old.base, text: old.base, onlyAppends: true}
		for i, writer := range old.writers {
			if writer != d.pid {
				kept.text += old.appends[i]
				kept.writers = append(kept.writers, writer)
				kept.appends = append(kept.appends, old.appends[i])
			}
		}
		if len(kept.writers) > 0 {
			d.draft = kept
			return
		}
	}
	m.discard(d.openFile)
}

// isLastHeir reports whether a process is the only one left with another process's write lock.
func (m *model) isLastHeir(pid int) bool {
	f := m.holder()
	if f == nil || f.lock != exclusive || f.opener == pid {
		return false
	}
	return !slices.ContainsFunc(m.descriptors, func(d descriptor) bool { return d.openFile == f && d.pid != pid })
}

// isHelper reports whether d's process has written a part of a value that is not its own.
func (d descriptor) isHelper() bool {
	if d.pid == d.opener || !d.hasWritten() {
		return false
	}
	return d.isRedirection || (!d.draft.onlyAppends && len(d.draft.writersExcept(d.pid)) > 0)
}

func (m *model) killWriter(d descriptor) {
	isMarked := slices.Contains(d.leftovers, d.pid)
	switch {
	case d.isHelper():
		d.draft.hasKilledWriter = true
		d.draft.forgetWriter(d.pid)
	case d.pid == d.opener || d.hasWritten():
		m.discardWritesOf(d)
		d.isRedirection = false
		isMarked = true
	}
	if isMarked {
		d.hasFailed = true
		m.isValid = false
	}
}

func (m *model) kill(pid int) {
	for _, d := range m.descriptorsOf(pid) {
		if d.lock == exclusive {
			m.killWriter(d)
		}
		d.tellOfGap()
		d.isRefusing = d.isRefusing && d.pid != d.opener
	}
	for _, d := range m.descriptorsOf(pid) {
		if m.remove(d) {
			m.setLock(d.openFile, lost)
		}
	}
}

// read is the third rule: a reader that reads on stays on its version, also after EOF, unless the
// new value only adds to it. So does one that seeks back into its last block, unless it makes a short
// read from the middle of a line. The values here have no newlines, but a gap is filled with NULs,
// which count as the ends of lines.
func (m *model) read(f *openFile, count int) string {
	last := f.lastRead
	continues := f.offset > 0 && f.offset == last.end && last.start < last.end
	isWithinLast := last.start < f.offset && f.offset < last.end && !last.isAtEOF
	seeksBack := isWithinLast && (f.offset+count > last.end || last.version[f.offset-1] == 0)
	hasGrown := len(m.value) > len(last.version) && strings.HasPrefix(m.value, last.version)

	if continues && last.isAtEOF && (!hasGrown || len(last.version) < f.offset) {
		f.lastRead.version = m.value
		return ""
	}
	version := m.value
	if (continues || seeksBack) && !hasGrown {
		version = last.version
	}
	text := version[min(f.offset, len(version)):min(f.offset+count, len(version))]
	if continues && text == "" {
		f.lastRead.isAtEOF = true
		return ""
	}
	if hasGrown && (continues || isWithinLast) && !last.isAtEOF && f.offset+count <= len(last.version) {
		version = last.version // it moves on only when it runs out
	}
	f.lastRead = readWindow{version: version, start: f.offset, end: f.offset + len(text)}
	f.offset += len(text)
	return text
}

// mayHaveEndedVersion reports whether a lock or an fsync(2) of the reader's process may give its
// next read the latest value. scripts_test.go tests when exactly they do.
func (m *model) mayHaveEndedVersion(d descriptor) bool {
	continues := d.offset == d.lastRead.end && !d.lastRead.isAtEOF
	hasSynced := slices.Contains(m.syncers, d.pid) || slices.ContainsFunc(m.descriptorsOf(d.pid), hasLock)
	return hasSynced && !continues
}
