// The processes of this machine, as the host sees them: through /proc, and by their requests.

package lockd

import (
	"iter"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/process"
)

// Processes are the functions of package process that a host uses, as an interface for tests. They may block for a short time.
type Processes interface {
	Look(tid uint32) (process.Info, error)
	// Tgid returns the process of a thread, 0 if it has ended.
	Tgid(tid uint32) uint32
	// Cmdline returns the arguments of a process. It may wait for a request to this very daemon: see process.Cmdline.
	Cmdline(pid uint32) string
	// Comm returns the name of a thread, empty if it has ended.
	Comm(tid uint32) string
	// Owner returns a function for many descriptors that says which are the process's own: see process.OwnerOf.
	Owner(tid uint32, through process.File) Owner
	// Heir returns a process that has inherited an open file whose process has ended: see process.FindHeir.
	Heir(lost process.Descriptor, strangers []process.Descriptor) uint32
	// WaitingParents returns the processes that wait for the end of a thread's process.
	WaitingParents(tid uint32) []uint32
	// CanRelease: see process.CanRelease.
	CanRelease(descriptors []process.Descriptor, threads process.Threads) bool
	// OpenerCanRelease: see process.OpenerCanRelease.
	OpenerCanRelease(descriptors []process.Descriptor, threads process.Threads) bool
}

// Owner says which descriptors belong to one process.
type Owner interface {
	Has(process.Descriptor) bool
	// Files yields the files whose descriptors it may have inherited, and perhaps others: see process.Owner.
	Files() iter.Seq[process.File]
	// Process returns the process, 0 if it has ended.
	Process() uint32
	// Complete reports whether Files yields all that it has open, except the descriptor of the look-up.
	Complete() bool
}

// localProcesses looks at the processes of this machine.
type localProcesses struct{ inheritance *process.InheritanceCache }

func (localProcesses) Look(tid uint32) (process.Info, error) { return process.ReadInfo(tid) }

func (localProcesses) Tgid(tid uint32) uint32 { return process.Tgid(tid) }

func (localProcesses) Comm(tid uint32) string { return process.Comm(tid) }

func (localProcesses) Cmdline(pid uint32) string { return process.Cmdline(pid) }

func (m localProcesses) Owner(tid uint32, through process.File) Owner {
	return m.inheritance.Owner(tid, through)
}

func (localProcesses) Heir(lost process.Descriptor, strangers []process.Descriptor) uint32 {
	return process.FindHeir(lost, strangers)
}

func (localProcesses) WaitingParents(tid uint32) []uint32 { return process.WaitingParents(tid) }

func (localProcesses) CanRelease(d []process.Descriptor, threads process.Threads) bool {
	return process.CanRelease(d, threads)
}

func (localProcesses) OpenerCanRelease(d []process.Descriptor, threads process.Threads) bool {
	return process.OpenerCanRelease(d, threads)
}

// threads knows which threads wait in a request to this host, and which act alone for their processes. The search for deadlocks uses it as
// a [process.Threads].
type threads struct {
	*core
	waits map[uint32]int // number of requests in which a thread waits; guarded by core.mu

	aloneMu sync.Mutex
	alone   map[uint32]time.Duration // when each thread that acts alone began, since its ID may be used again
	limit   int                      // with more entries in alone, those of ended threads are removed
}

var _ process.Threads = (*threads)(nil)

// beginWait notes that a thread waits in a request to this host. The caller holds core.mu, as that of endWait.
func (t *threads) beginWait(tid uint32) {
	if tid != 0 {
		t.waits[tid]++
	}
}

// endWait notes the end of one wait.
func (t *threads) endWait(tid uint32) {
	if tid == 0 {
		return
	}
	if t.waits[tid]--; t.waits[tid] == 0 {
		delete(t.waits, tid)
	}
}

// IsWaiting reports whether a thread waits in a request to this host.
func (t *threads) IsWaiting(tid uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.waits[tid] > 0
}

// ActsAlone reports whether a thread acts alone for its process, see Host.ActAlone.
func (t *threads) ActsAlone(tid uint32) bool {
	t.aloneMu.Lock()
	defer t.aloneMu.Unlock()
	return t.isAlone(tid)
}

// isAlone is ActsAlone for a caller that holds aloneMu.
func (t *threads) isAlone(tid uint32) bool {
	began, ok := t.alone[tid]
	if !ok {
		return false
	}
	info, err := t.cfg.Processes.Look(tid)
	return err == nil && info.Started == began
}

// minAloneLimit is the least number of threads in threads.alone at which those that have ended are removed.
const minAloneLimit = 64

// ActAlone notes that the caller's thread acts alone for its process: while it waits, no other thread of the process releases a lock. So a
// deadlock is found at once and not only after Config.DeadlockWait, even if the process has idle threads. This lasts until the thread calls
// it with false, or ends. It returns an error if the thread is not visible.
func (h *Host) ActAlone(c *Call, alone bool) error {
	info, err := h.cfg.Processes.Look(c.PID)
	if err != nil {
		return err
	}
	t := &h.threads
	t.aloneMu.Lock()
	defer t.aloneMu.Unlock()
	if !alone {
		delete(t.alone, c.PID)
		return nil
	}
	if t.alone == nil {
		t.alone = make(map[uint32]time.Duration)
	}
	t.alone[c.PID] = info.Started
	if len(t.alone) > max(t.limit, minAloneLimit) {
		for tid := range t.alone {
			if !t.isAlone(tid) {
				delete(t.alone, tid)
			}
		}
		t.limit = 2 * len(t.alone)
	}
	return nil
}

// mounts holds, for each mount of this daemon, a function that yields the locks of its open files.
type mounts struct {
	mu   sync.Mutex
	open []iter.Seq[*Lock]
}

// AddMount adds a mount. open yields the locks of all its open files, also of those that hold no lock.
func (h *Host) AddMount(open iter.Seq[*Lock]) {
	h.mounts.mu.Lock()
	defer h.mounts.mu.Unlock()
	h.mounts.open = append(h.mounts.open, open)
}

// openFiles yields the open files of all mounts.
func (m *mounts) openFiles() iter.Seq[process.Descriptor] {
	m.mu.Lock()
	mounts := m.open
	m.mu.Unlock()
	return func(yield func(process.Descriptor) bool) {
		for _, open := range mounts {
			for l := range open {
				if !yield(process.Descriptor{Opener: l.Opener, File: l.File, Opened: l.Opened}) {
					return
				}
			}
		}
	}
}
