package agreement

// This file says how long a key's file and its value last, and what marks the value.

type contents struct {
	value     string
	isInvalid bool
}

// keepsValues reports whether a lock was requested with keep_values.
func (m *model) keepsValues(l *lock) bool {
	return m.scenario.keepsValuesIn(m.setup.processOf(l.block.actor.number))
}

// prepareFile is for a new request for a key. A key file is born marked, because it has no history.
// With keep_values, a new file is valid, and a key file becomes an ordinary one with the same mark.
func (m *model) prepareFile(l *lock) {
	f := l.file
	m.checkKindOfFile(l)
	switch {
	case !f.exists:
		f.exists = true
		f.isTentative = true
		f.isKeyFile = !m.keepsValues(l)
		f.contents = contents{isInvalid: f.isKeyFile}
	case m.keepsValues(l):
		f.isKeyFile = false
	}
}

// goesWithLastLock reports whether a file is deleted once nobody holds or wants it.
func (f *file) goesWithLastLock() bool { return f.isKeyFile && f.contents.value == "" }

func (m *model) deleteUnusedFiles() {
	for _, f := range m.files {
		isUnused := len(m.holdersOf(f))+len(m.waitersFor(f.name)) == 0
		if isUnused && f.goesWithLastLock() {
			f.exists = false
			f.contents = contents{}
		}
	}
}

// storeValue clears the mark, even if the value is empty.
func (m *model) storeValue(l *lock, value string) {
	l.file.contents = contents{value: value}
	l.contents = l.file.contents
	l.hasWritten = true

	l.file.term = nil
	if l.block.isLeader() && !m.keepsValues(l) && value != "" {
		l.file.term = l
	}
}

// eraseTermValue is for a lock that has stopped being a writer. It marks a key file, so that the
// next holder finds the same whether or not the file was deleted in between.
func (l *lock) eraseTermValue() {
	if f := l.file; f != nil && f.term == l {
		f.term = nil
		f.contents.value = ""
		f.contents.isInvalid = f.contents.isInvalid || f.isKeyFile
	}
}

// invalidatesOnError reports whether a request has invalidate_on_error. That is the default for all
// but slots.
func (s step) invalidatesOnError() bool {
	return s.Invalidate || (!s.KeepValid && s.Op != "lockSlot")
}

// markUnfinished is for a lock whose block has failed, or whose TTL has expired.
func (l *lock) markUnfinished() {
	if l.block.step.invalidatesOnError() && l.mode.Writes() {
		l.file.contents.isInvalid = true
	}
}
