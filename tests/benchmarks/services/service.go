package main

import (
	"path/filepath"

	"github.com/lockfs/lockfs/cmd/bench/load"
)

// service is a lock service that the benchmark runs on this machine and measures.
type service struct {
	Name string
	What string // description for the table
	Kind kind

	// start starts the servers, with their data in dir, and waits until they respond. It must be
	// called on the main goroutine.
	start func(s *service, dir string) error
	// dial connects a client to the service. It is nil for services that are accessed through
	// files, whose clients run as separate processes.
	dial load.Dial
	// unsupported maps each workload that the service cannot run to the reason.
	unsupported map[string]string
	// needsWarmUp is set if the servers run on a JVM.
	needsWarmUp bool
	// findLeader returns a function that kills the current leader. It also returns the addresses of
	// the other servers. The field is nil if the service has no leader.
	findLeader func(s *service) (outage func() error, others []string, err error)
	// restartLeader restarts the killed leader and waits until it responds.
	restartLeader func(s *service) error
	// cleanUp, if set, removes any mounts and files that the servers leave behind.
	cleanUp func(s *service)

	addresses []string
	servers   []*server
}

// kind classifies a service by its durability and fault tolerance.
type kind string

const (
	ownService kind = "lockfs"
	replicated kind = "replicated" // three nodes, fsync
	durable    kind = "durable"    // one node, or several independent ones, fsync
	volatile   kind = "volatile"   // one node, memory
	local      kind = "local"      // no network; a single kernel
	floorKind  kind = "limit"      // a baseline, not a lock service; see floor.go

	baselineKind kind = "another lockfs" // see baselines.go
)

func (s *service) stop() {
	for _, p := range s.servers {
		p.stop()
	}
	if s.cleanUp != nil {
		s.cleanUp(s)
	}
}

// memory returns the resident memory of all servers, in bytes.
func (s *service) memory() (sum int64, err error) {
	for _, p := range s.servers {
		n, err := p.residentBytes()
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}

// services returns all services to compare. bin is the directory that contains the lockfs and
// loopback binaries.
func services(bin string) []*service {
	return append(replicatedServices(bin, topology{voters: nodeCount}),
		consul(), redlock(topology{}), redisDurable(topology{}), redisVolatile(), loopback(filepath.Join(bin, "loopback")), tmpfs(), floor())
}

// replicatedServices returns the services whose cluster size and latency can be configured.
func replicatedServices(bin string, t topology) []*service {
	etcd := &etcdCluster{topology: t}
	return []*service{lockfsService(filepath.Join(bin, "lockfs"), t), etcd.mutexService(), etcd.transactionService(), zookeeper(t)}
}

// Appending "#impatient" to a server's address makes the client time out slow calls, so that they
// can be retried. Without timeouts, the failover workload would measure stuck calls rather than the
// service's recovery. An etcd request that was forwarded to a dead leader takes seven seconds to
// fail, and a ZooKeeper client can end up waiting behind its own abandoned request.
const impatient = "#impatient"

// markImpatient appends "#impatient" to each address, in place. A client with such an address times
// out slow calls, so that they can be retried.
func markImpatient(addresses []string) []string {
	for i := range addresses {
		addresses[i] += impatient
	}
	return addresses
}
