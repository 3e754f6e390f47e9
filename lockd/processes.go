// The processes of this machine as the host sees them through /proc, and the files that they have
// open.

package lockd

import (
	"iter"
	"sync"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// Processes are the functions of package process that a host uses, as an interface for tests. They
// may block for a short time.
type Processes interface {
	ReadInfo(tid uint32) (process.Info, error)
	// Tgid returns the process of a thread, 0 if it has ended.
	Tgid(tid uint32) uint32
	// Cmdline returns the arguments of a process. It may wait for a request to this very daemon:
	// see process.Cmdline.
	Cmdline(pid uint32) string
	// Comm returns the name of a thread, empty if it has ended. Like the name that Look returns, it
	// may include a job: see state.SplitProcessName.
	Comm(tid uint32) string
	// Owner returns an Owner, which says of many descriptors whether they are the process's own:
	// see process.InheritanceCache.Owner.
	Owner(tid uint32, through process.File) Owner
	// Heir returns a process that has inherited an open file whose process has ended: see
	// process.FindHeir.
	FindHeir(lost process.Descriptor, strangers []process.Descriptor) uint32
	// Ancestors returns the parent of a thread's process, the parent of that, and so on.
	Ancestors(tid uint32) []uint32
	// IsStuck: see process.Machine.Look. One goroutine at a time calls it.
	IsStuck(q process.StuckQuery) (isStuck bool, sleeps uint64)
}

// Owner says which descriptors belong to one process.
type Owner interface {
	Has(process.Descriptor) bool
	// CompareWithAll makes Has thorough and slow: see process.Owner.
	CompareWithAll()
	// AddFormerParents extends Lineage by what CompareWithAll has found earlier.
	AddFormerParents()
	// Files yields the files whose descriptors it may have inherited, and perhaps others: see
	// process.Owner.
	Files() iter.Seq2[process.File, int]
	// Process returns the process, 0 if it has ended.
	Process() uint32
	// Lineage returns the process and its ancestors.
	Lineage() []uint32
	// Complete reports whether Files yields all that it has open, except the descriptor of the
	// look-up.
	HasAllFiles() bool
}

// localProcesses looks at the processes of this machine.
type localProcesses struct {
	inheritance *process.InheritanceCache
	machine     *process.StuckChecker
	view        func() *state.View
}

func (m localProcesses) ReadInfo(tid uint32) (process.Info, error) {
	info, err := process.ReadInfo(tid)
	info.Comm = m.withJob(tid, info.Comm)
	return info, err
}

func (localProcesses) Tgid(tid uint32) uint32 { return process.Tgid(tid) }

func (m localProcesses) Comm(tid uint32) string { return m.withJob(tid, process.Comm(tid)) }

func (m localProcesses) withJob(tid uint32, comm string) string {
	if !m.view().HasJobNames() {
		return comm
	}
	return state.JoinProcessName(comm, process.JobOf(tid, comm))
}

func (localProcesses) Cmdline(pid uint32) string { return process.Cmdline(pid) }

func (m localProcesses) Owner(tid uint32, through process.File) Owner {
	return m.inheritance.Owner(tid, through)
}

func (localProcesses) FindHeir(lost process.Descriptor, strangers []process.Descriptor) uint32 {
	return process.FindHeir(lost, strangers)
}

func (localProcesses) Ancestors(tid uint32) []uint32 { return process.Ancestors(tid) }

func (m localProcesses) IsStuck(q process.StuckQuery) (bool, uint64) { return m.machine.IsStuck(q) }

// mounts holds, for each mount of this daemon, a function that finds its open files.
type mounts struct {
	mu   sync.Mutex
	open []func(process.File) []process.Descriptor
}

// AddMount adds a mount. open returns its open files of an inode, also those that hold no lock.
func (h *Host) AddMount(open func(process.File) []process.Descriptor) {
	h.mounts.mu.Lock()
	defer h.mounts.mu.Unlock()
	h.mounts.open = append(h.mounts.open, open)
}

// openFiles returns the open files of an inode of any mount.
func (m *mounts) openFiles(file process.File) (all []process.Descriptor) {
	m.mu.Lock()
	mounts := m.open
	m.mu.Unlock()
	for _, open := range mounts {
		all = append(all, open(file)...)
	}
	return all
}
