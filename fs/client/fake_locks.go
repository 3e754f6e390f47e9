package client

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
)

// FakeLocks is an in-memory implementation of [Locks] for unit tests. It needs no mount and works
// on every operating system. Pass its Locks field to the code under test. Its locks exclude only
// other users of the same FakeLocks.
//
// It breaks a cycle of waits immediately, where a daemon takes 10 seconds.
type FakeLocks struct {
	*Locks

	mu    sync.Mutex // also guards the table's files and locks
	table fakeTable
}

// NewFakeLocks returns a FakeLocks in which every key is unlocked.
func NewFakeLocks(o LocksOptions) *FakeLocks {
	f := &FakeLocks{table: newFakeTable(o.KeepValues)}
	f.Locks = newLocks("", f)
	return f
}

// Revoke makes the holders of a key lose their locks, as `lockfs revoke` or an outage would.
func (f *FakeLocks) Revoke(key string) {
	name, _ := KeyName(key) // an invalid key has no holders
	f.revoke(name)
}

// RevokeDirectory is like Revoke for the locks on the whole directory.
func (f *FakeLocks) RevokeDirectory() { f.revoke(directoryName) }

func (f *FakeLocks) revoke(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if file := f.table.files[name]; file != nil {
		for _, l := range slices.Clone(file.holders) {
			l.isUnfinished = true
			f.table.remove(l, fmt.Errorf("%w: it was revoked", ErrLost))
		}
		if file.member != nil {
			f.table.removeMember(file)
		}
	}
}

func (f *FakeLocks) lock(ctx context.Context, name string, r keyRequest) (heldKey, error) {
	member := f.joinTask(ctx, name, r)
	var l *fakeLock
	err := tasks.request(ctx, member, r.mode(), r.Try, func(ctx context.Context) error {
		f.mu.Lock()
		l = newFakeLock(f, name, r, member)
		granted, err := f.table.request(l, r.mode(), r.Try)
		f.mu.Unlock()
		if err != nil {
			return err
		}
		select {
		case <-granted:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})

	switch {
	case err == nil:
		return l, nil
	case l == nil:
		tasks.leave(member)
	default:
		l.Unlock()
	}
	return nil, err
}

// joinTask must run on the application's goroutine.
func (f *FakeLocks) joinTask(ctx context.Context, name string, r keyRequest) *taskMember {
	return tasks.join(ctx, newKeyMember(fmt.Sprintf("%p/%s", f, name), r), nil)
}

func (f *FakeLocks) isLocked(ctx context.Context, name string) (bool, error) {
	status, err := f.readStatus(ctx, name)
	return len(status.held) > 0, err
}

func (f *FakeLocks) readValue(_ context.Context, name string) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.valueOf(name), nil
}

func (f *FakeLocks) readStatus(_ context.Context, name string) (fileStatus, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.statusOf(name), nil
}

func (f *FakeLocks) follow(ctx context.Context, name string, s subject) iter.Seq2[keyState, error] {
	return func(yield func(keyState, error) bool) {
		for ctx.Err() == nil {
			state, changed := f.readState(name, s)
			if !yield(state, nil) {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
		yield(keyState{}, ctx.Err())
	}
}

func (f *FakeLocks) readState(name string, s subject) (state keyState, changed <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s.isDirectory() {
		return listingState(f.listingOf(s)), f.table.nextChange()
	}
	if s == leaderSubject {
		return leaderState(f.statusOf(name), f.valueOf(name)), f.table.nextChange()
	}
	return valueState(f.valueOf(name)), f.table.nextChange()
}

// The caller of listingOf, valueOf and statusOf must hold f.mu.
func (f *FakeLocks) listingOf(what subject) *listing {
	l := newListing()
	for name, file := range f.table.files {
		if file == f.table.directory {
			continue
		}
		listed := listedFile{value: string(file.value)}
		for _, holder := range file.listHolders("") {
			if holder.hasWritten && holder.Mode.writes() && !file.isInvalid {
				listed.host = holder.Host
				listed.pid = holder.PID
				listed.token = holder.Token
			}
		}
		l.add(what, name, listed)
	}
	return l
}

func (f *FakeLocks) valueOf(name string) []byte {
	if file := f.table.files[name]; file != nil {
		return bytes.Clone(file.value)
	}
	return nil
}

func (f *FakeLocks) statusOf(name string) fileStatus {
	file := f.table.files[name]
	if file == nil {
		return fileStatus{}
	}
	status := fileStatus{exists: true, isValid: !file.isInvalid, waiters: len(file.waiters), held: file.listHolders("")}
	if file != f.table.directory {
		status.above = f.table.directory.listHolders(".")
		return status
	}
	for _, key := range slices.Sorted(maps.Keys(f.table.files)) {
		if key != directoryName {
			status.below = append(status.below, f.table.files[key].listHolders(key)...)
		}
	}
	return status
}

var fakeHolder = sync.OnceValue(func() Holder {
	host, _ := os.Hostname() // a test can do without it
	return Holder{Host: host, PID: os.Getpid(), Command: filepath.Base(os.Args[0])}
})

func (file *fakeFile) listHolders(path string) (listed []listedLock) {
	if m := file.member; m != nil {
		holder := fakeHolder()
		holder.Mode = EX
		holder.Since = m.since
		holder.Token = m.token
		listed = append(listed, listedLock{Holder: holder, path: path, hasWritten: true})
	}
	for _, l := range file.holders {
		if l.mode == NL {
			continue
		}
		holder := fakeHolder()
		holder.Mode = l.mode
		holder.Since = l.since
		if l.mode.writes() {
			holder.Token = l.token
		}
		listed = append(listed, listedLock{Holder: holder, path: path, hasWritten: file.writerToken == l.token})
	}
	return listed
}
