package fs

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/lockd/process"
)

// unreadFiles tracks the descriptors that were opened without a lock, and have neither read nor
// requested a lock yet. fstat(2) does not name its descriptor, so this is how a GETATTR finds the
// readers that may rely on its reply. See first_read.go.
type unreadFiles struct {
	count atomic.Int64 // length of files

	mu    sync.Mutex
	files map[uint64]map[*handle]*unreadFile // by inode number
}

// unreadFile is what has happened to a descriptor since its open.
type unreadFile struct {
	pid uint32 // of the opener; 0 until it is needed

	isNonBlocking bool // opened with O_NONBLOCK
	isStatted     bool // its process has asked for the file's attributes
	hasSought     bool // it has sought to the end, by the size in the kernel
	isCaughtUp    bool // the host has applied everything that was committed before the open

	sizedAt         time.Duration // Host.Now when its process was last given the size, or 0
	isSizedByOpener bool          // that was the opener's own thread
	// described lists the versions whose sizes the reader may have: the one at its open, and those in
	// the latest replies to any process, because that process may have inherited the descriptor.
	described []readcursor.Fingerprint
	// ownReply is the version in the latest reply to the daemon's own call, or nil. No reader was given
	// that size, but the kernel may keep it, and then uses it for a seek to the end.
	ownReply *readcursor.Fingerprint
}

// maxDescribed limits the length of unreadFile.described.
const maxDescribed = 8

func (t *unreadFiles) add(h *handle, u unreadFile) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.files == nil {
		t.files = make(map[uint64]map[*handle]*unreadFile)
	}
	if t.files[h.ino] == nil {
		t.files[h.ino] = make(map[*handle]*unreadFile)
	}
	t.files[h.ino][h] = &u
	t.count.Store(int64(len(t.files)))
}

// remove stops tracking a handle, and returns its last state. That is the zero value if the handle
// was not tracked.
func (t *unreadFiles) remove(h *handle) unreadFile {
	if t.isEmpty() {
		return unreadFile{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	u := t.files[h.ino][h]
	if u == nil {
		return unreadFile{}
	}
	delete(t.files[h.ino], h)
	if len(t.files[h.ino]) == 0 {
		delete(t.files, h.ino)
		t.count.Store(int64(len(t.files)))
	}
	return *u
}

func (t *unreadFiles) isEmpty() bool { return t.count.Load() == 0 }

func (t *unreadFiles) has(ino uint64) bool {
	if t.isEmpty() {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.files[ino] != nil
}

// update calls change, with mu held, if the handle is still tracked.
func (t *unreadFiles) update(h *handle, change func(*unreadFile)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if u := t.files[h.ino][h]; u != nil {
		change(u)
	}
}

// updateProcess calls change, with mu held, for each of a file's unread descriptors that the
// thread's process has opened. All processes that the daemon cannot see count as one.
func (t *unreadFiles) updateProcess(ino uint64, thread uint32, change func(*handle, *unreadFile)) {
	pid := process.Tgid(thread)
	t.mu.Lock()
	defer t.mu.Unlock()
	for h, u := range t.files[ino] {
		if h.lock.Opener == thread {
			u.pid = pid
		} else if u.pid == 0 {
			u.pid = process.Tgid(h.lock.Opener)
		}
		if u.pid == pid {
			change(h, u)
		}
	}
}

// noteDescribed records that a reply has given the size of a version to some process.
func (t *unreadFiles) noteDescribed(ino uint64, version readcursor.Fingerprint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, u := range t.files[ino] {
		u.describe(version)
	}
}

// noteSought records that the kernel has a writer's size, which a reader's lseek(2) may have used.
func (t *unreadFiles) noteSought(ino, size uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, u := range t.files[ino] {
		if u.hasSought {
			u.describe(readcursor.FingerprintOfLength(size))
		}
	}
}

// noteOwnReply records that a reply to the daemon's own call has given the kernel a version's size.
func (t *unreadFiles) noteOwnReply(ino uint64, version readcursor.Fingerprint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, u := range t.files[ino] {
		u.ownReply = &version
		if u.hasSought {
			u.describe(version)
		}
	}
}

func (u *unreadFile) noteSeek() {
	u.hasSought = true
	if u.ownReply != nil {
		u.describe(*u.ownReply)
	}
}

func (u *unreadFile) describe(version readcursor.Fingerprint) {
	if slices.Contains(u.described, version) {
		return
	}
	if len(u.described) == maxDescribed {
		u.described = slices.Delete(u.described, 1, 2)
	}
	u.described = append(u.described, version)
}
