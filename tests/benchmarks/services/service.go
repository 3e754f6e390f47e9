package main

import (
	"path/filepath"

	"github.com/lockfs/lockfs/cmd/bench/load"
)

// service is a lock service that runs on this machine to be measured.
type service struct {
	Name string
	What string // description for the table
	Kind kind

	// start starts the servers, with their data in a directory, and returns when they answer. It
	// must be called on the main goroutine.
	start func(s *service, dir string) error
	// dial creates a client. nil: the clients are processes that use files.
	dial load.Dial
	// unsupported has the reason for each workload that cannot be measured.
	unsupported map[string]string
	// findLeader returns a function that kills the leading server, and the addresses of the others.
	// nil: the service has no leader.
	findLeader func(s *service) (outage func() error, others []string, err error)
	// restartLeader starts the killed leader again and returns when it answers.
	restartLeader func(s *service) error
	// cleanUp removes what the servers leave behind.
	cleanUp func(s *service)

	addresses []string
	servers   []*server
}

// kind is the guarantee that a service gives.
type kind string

const (
	ownService kind = "lockfs"
	replicated kind = "replicated" // three nodes, fsync
	durable    kind = "durable"    // one node, or several independent ones, fsync
	volatile   kind = "volatile"   // one node, memory
	local      kind = "local"      // one kernel
	floorKind  kind = "limit"      // no lock service, see floor.go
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

// services returns all services. The programs lockfs and loopback are in the directory bin.
func services(bin string) []*service {
	return append(replicatedServices(bin, topology{voters: nodeCount}),
		consul(), redlock(), redisDurable(topology{}), redisVolatile(), loopback(filepath.Join(bin, "loopback")), tmpfs(), floor())
}

// replicatedServices returns the services that can have any topology.
func replicatedServices(bin string, t topology) []*service {
	etcd := &etcdCluster{topology: t}
	return []*service{lockfsService(filepath.Join(bin, "lockfs"), t), etcd.mutexService(), etcd.transactionService(), zookeeper(t)}
}

// impatient at the end of an address tells the client to give up a call that takes long, and to
// repeat it. W5 needs this to measure the service and not its client: a request that etcd has
// forwarded to a dead leader is answered after seven seconds, and ZooKeeper's recipe can wait for
// itself.
const impatient = "#impatient"

// markImpatient adds impatient to the addresses.
func markImpatient(addresses []string) []string {
	for i := range addresses {
		addresses[i] += impatient
	}
	return addresses
}
