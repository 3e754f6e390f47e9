package load

import (
	"fmt"
	"strings"
)

// A Workload describes one kind of benchmark.
type Workload struct {
	Name                string
	Description         string
	Clients             []int // default numbers of clients
	FixedClients        bool  // the number of clients cannot be changed
	Beside              bool  // can be compared with a file system without locks
	Files               bool  // measures file system calls, so other services cannot run it
	Default             bool  // measured by default
	HasWriter           bool  // needs an extra worker to write the value that clients read
	LinearizableReaders int   // number of extra workers doing unmeasured linearizable reads

	prepare func(*workerRound) (workloadSteps, error)
}

// Workloads lists all workloads. Those whose Files field is true can run only on a file system.
var Workloads = []Workload{
	{Name: "W1", Description: "one client takes and releases one lock", Clients: []int{1}, Beside: true, Default: true, prepare: preparePairs},
	{Name: "W2", Description: "each client takes and releases its own lock", Clients: []int{16, 64}, Beside: true, Default: true,
		prepare: preparePairs},
	{Name: "W3", Description: "clients on all hosts contend for one lock", Clients: []int{16}, Default: true, prepare: prepareContended},
	{Name: "W4", Description: "many locks are held at once (--locks)", Clients: []int{64}, prepare: prepareHeld},
	{Name: "W5", Description: "the leader is killed (--outage): time to a new lock, and pause for cached locks", Clients: []int{4},
		prepare: prepareOutage},
	{Name: "W6", Description: "each client takes and releases new locks in its own directory", Clients: []int{1, 64}, Beside: true, Default: true, prepare: prepareFresh},
	{Name: "W7", Description: "clients read one value that changes ten times a second", Clients: []int{64}, Default: true, HasWriter: true,
		prepare: prepareReaders},
	{Name: "W8", Description: "a lock bounces between two hosts", Clients: []int{2}, FixedClients: true, Default: true,
		prepare: prepareContended},
	{Name: "W9", Description: "clients on all hosts lock new keys in one directory", Clients: []int{1, 64}, Default: true,
		prepare: prepareKeys},
	{Name: "flock", Description: "flock(LOCK_EX) and flock(LOCK_UN) of a lock cached on this host", Clients: []int{1, 8}, Beside: true,
		Files: true, Default: true, prepare: prepareFlock},
	{Name: "read", Description: "pread of a 64-byte value", Clients: []int{1, 8}, Beside: true, Files: true, Default: true,
		prepare: prepareRead},
	{Name: "cat", Description: "open(O_RDONLY), read and close of an unchanged value", Clients: []int{1, 8}, Beside: true, Files: true,
		Default: true, prepare: prepareCat},
	{Name: "stat", Description: "stat of a lock", Clients: []int{1, 8}, Beside: true, Files: true, Default: true, prepare: prepareStat},
	{Name: "kept", Description: "W7 with local copies, validated by fstat(2)", Clients: []int{64}, Files: true, Default: true, HasWriter: true,
		prepare: prepareCachingReaders},
	{Name: "sure", Description: "W7 with linearizable reads: the file is opened with O_SYNC", Clients: []int{1, 64}, HasWriter: true,
		prepare: prepareLinearizableReaders},
	{Name: "open", Description: "W7 with an open and a close for each read, as cat(1) does", Clients: []int{1, 64}, HasWriter: true,
		prepare: prepareOpeningReaders},
	{Name: "mixed", Description: "W6 alongside 64 clients doing linearizable reads", Clients: []int{1, 64}, LinearizableReaders: mixedReaders,
		prepare: prepareMixed},
}

func find(name string) (Workload, bool) {
	for _, w := range Workloads {
		if strings.EqualFold(w.Name, name) {
			return w, true
		}
	}
	return Workload{}, false
}

// Find returns the named workload, ignoring case.
func Find(name string) (Workload, bool) { return find(name) }

// ownName returns the name of a lock or value that only one worker uses in this round.
func (t *workerRound) ownName(worker int) string { return fmt.Sprintf("%s%d", t.Name, worker) }

// neighbor returns the number of the next worker. To verify mutual exclusion, each worker tries to
// acquire the lock that its neighbor holds, and must fail. A lone worker is its own neighbor, and
// uses a second client for the attempt.
func (t *workerRound) neighbor() int { return (t.Worker + 1) % t.Workers }

// checkExclusion verifies that a new client cannot take the named lock, which must be held. The
// client connects to the next worker's service address, so it uses another host if there are
// several.
func (t *workerRound) checkExclusion(name string) error {
	c, err := t.dial(t.Beside)
	if err != nil {
		return err
	}
	defer c.Close()
	l, err := c.Fresh(name) // the lock exists, but Fresh avoids keeping a descriptor open
	if err != nil {
		return err
	}
	got, err := l.Try()
	if err != nil {
		return fmt.Errorf("try a lock that is held: %w", err)
	}
	if got {
		_ = l.Release() // the error below is reported instead
		return fmt.Errorf("%s: %w", name, errGranted)
	}
	return nil
}
