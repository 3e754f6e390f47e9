package stalecall

import (
	"time"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// Handover describes a system call that the kernel is retrying after ESTALE. The kernel retries
// only once, so after a reload the next daemon must know that this is the second attempt.
type Handover struct {
	Thread      uint32
	Age         time.Duration
	AwaitedName inotify.Name
	Lookups     [2]Lookup
	KeptIno     uint64 // inode of the file pinned for the call; 0: none
	KeptLock    lockd.LockHandover
}

// Export returns the system calls that the kernel is retrying after ESTALE. A reload hands them
// over to the new daemon.
func (t *Table) Export() (list []Handover) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for thread, call := range t.calls {
		x := Handover{Thread: thread, Age: call.age(), AwaitedName: call.awaitedName, Lookups: call.Lookups}
		if k := call.pinnedFile; k != nil && k.lock.Mode() != queue.None {
			x.KeptIno, x.KeptLock = k.lock.Ino(), k.lock.Export()
		}
		list = append(list, x)
	}
	return list
}

// Import restores the table from the records that the previous daemon exported.
func (t *Table) Import(host *lockd.Host, list []Handover) {
	t.calls = make(map[uint32]Call)
	for _, x := range list {
		call := Call{since: time.Now().Add(-x.Age), awaitedName: x.AwaitedName, Lookups: x.Lookups}
		if x.KeptIno != 0 {
			call.pinnedFile = new(PinnedFile)
			host.ImportLock(&call.pinnedFile.lock, x.KeptIno, x.KeptLock)
			call.pinnedFile.startReleaseTimer(host)
		}
		t.calls[x.Thread] = call
	}
	t.count.Store(int64(len(t.calls)))
}
