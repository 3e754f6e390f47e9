// This file defines how the host inspects local processes and their open files through /proc.

package lockd

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// Processes abstracts the parts of package process that a host uses, so that tests can fake them.
// Its methods may block briefly.
type Processes interface {
	ReadInfo(tid uint32) (process.Info, error)
	// Tgid returns a thread's process ID, or 0 if the thread has exited.
	Tgid(tid uint32) uint32
	// Cmdline returns a process's arguments. It may block on a request to this daemon; see
	// process.Cmdline.
	Cmdline(pid uint32) string
	// Comm returns a thread's name, or "" if the thread has exited. If the process runs a job, as
	// `lockfs run` does, Comm and ReadInfo may append the job's name; see state.SplitProcessName.
	Comm(tid uint32) string
	// Owner prepares to test which descriptors belong to the process of thread tid. To save work,
	// pass the file on which the thread is making its request, or the zero File if there is none.
	// See process.InheritanceCache.Owner.
	Owner(tid uint32, through process.File) Owner
	// FindHeir returns a process that has inherited a descriptor from an exited process, or 0 if
	// there is none. The strangers slice lists other opens of the same file, which do not make a
	// process an heir. See process.FindHeir.
	FindHeir(lost process.Descriptor, strangers []process.Descriptor) uint32
	// Ancestors returns the ancestors of a thread's process, starting with its parent.
	Ancestors(tid uint32) []uint32
	// IsStuck reports whether the locks in q can never be released, because their holders cannot
	// make progress. It also returns a hash of how often each inspected thread has gone to sleep.
	// The result is reliable only if a second call returns the same hash; see
	// process.StuckChecker.IsStuck. IsStuck is never called concurrently.
	IsStuck(q process.StuckQuery) (isStuck bool, sleeps uint64)
}

// Owner tests which descriptors belong to one process. See process.Owner for details.
type Owner interface {
	Has(process.Descriptor) bool
	// CompareWithAll makes Has slower but more thorough, so that it also finds inherited
	// descriptors that were moved to another number.
	CompareWithAll()
	// AddFormerParents extends Lineage for a detached heir, by adding the processes whose
	// descriptors it has inherited. It can add only processes that an earlier search has found and
	// cached; see CompareWithAll.
	AddFormerParents()
	// Files yields each file that the process has open, and how many descriptors refer to that
	// file. It may omit files that the process cannot have inherited.
	Files() iter.Seq2[process.File, int]
	// Process returns the ID of the process that this Owner describes, or 0 if that process has
	// exited.
	Process() uint32
	// Lineage returns the process and its ancestors.
	Lineage() []uint32
	// HasAllFiles reports whether Files yields all of the process's open files. If the process is
	// making a request on a file, Files may omit that file regardless.
	HasAllFiles() bool
}

// localProcesses implements Processes by reading this machine's /proc.
type localProcesses struct {
	inheritance *process.InheritanceCache
	machine     *process.StuckChecker
}

func (m localProcesses) ReadInfo(tid uint32) (process.Info, error) {
	info, err := process.ReadInfo(tid)
	info.Comm = withJob(tid, info.Comm)
	return info, err
}

func (localProcesses) Tgid(tid uint32) uint32 { return process.Tgid(tid) }

func (localProcesses) Comm(tid uint32) string { return withJob(tid, process.Comm(tid)) }

func withJob(tid uint32, comm string) string {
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
