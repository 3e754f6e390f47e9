package client

import "time"

// A fakeMember is a member of a [FakeLocks]. It implements registeredMember.
type fakeMember struct {
	locks *FakeLocks
	name  string
	value []byte

	// These fields are guarded by locks.mu, and set while the member holds its name.
	token uint64
	since time.Time
}

func (f *FakeLocks) newMember(name string, value []byte) registeredMember {
	return &fakeMember{locks: f, name: name, value: value}
}

// renew ignores the TTL, because the stand-in cannot outlast a stop of its own process.
func (m *fakeMember) renew(isHealthy bool, _ time.Duration) error {
	if !isHealthy {
		m.leave()
		return nil
	}
	m.locks.mu.Lock()
	defer m.locks.mu.Unlock()
	t := &m.locks.table
	file := t.ensureFile(m.name)
	switch {
	case file.member == m:
		return nil
	case len(file.listHolders("")) > 0:
		return errNameTaken
	case len(file.value) > 0:
		return errStoredValue
	}

	t.lastToken++
	m.token = t.lastToken
	m.since = time.Now()
	file.member = m
	file.value = m.value
	file.isInvalid = false
	t.noteChange()
	return nil
}

func (m *fakeMember) leave() {
	m.locks.mu.Lock()
	defer m.locks.mu.Unlock()
	if file := m.locks.table.files[m.name]; file != nil && file.member == m {
		m.locks.table.removeMember(file)
	}
}

func (t *fakeTable) removeMember(file *fakeFile) {
	file.member = nil
	file.value = nil
	file.isInvalid = true
	t.settle(file)
	if !file.isUsed() {
		delete(t.files, file.name)
	}
}
