// Package loopaddr reserves loopback addresses for the hosts of a test. Concurrent test processes
// never get the same address.
//
// This lets a host listen on a fixed port and reuse it after a restart. A port chosen by the kernel
// could be taken in the meantime by another process, or by the local end of a connection.
package loopaddr

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
)

// Fixed ports for a host to listen on. They cannot collide with ephemeral ports, which by default
// start at 32768.
const (
	Port       = 7420 // for connections from other hosts
	GossipPort = 7421
)

// reservationPort is the port that marks a /24 loopback network as taken. A test process reserves
// the network 127.x.y.0 by listening on this port at 127.x.y.254 until it exits.
const reservationPort = 7400

var (
	mu sync.Mutex
	// reservations keeps the listeners reachable, so that the garbage collector does not close
	// them.
	reservations []net.Listener
)

// ReserveNet reserves a /24 loopback network and returns its first three octets, such as
// "127.181.7". The caller owns the addresses .1 to .253 until its process exits.
func ReserveNet() string {
	mu.Lock()
	defer mu.Unlock()
	for {
		prefix := fmt.Sprintf("127.%d.%d", 128+rand.IntN(127), 1+rand.IntN(254))
		l, err := net.Listen("tcp", fmt.Sprintf("%s.254:%d", prefix, reservationPort))
		if errors.Is(err, syscall.EADDRINUSE) {
			continue
		}
		if err != nil {
			panic("loopaddr: cannot reserve a loopback network: " + err.Error())
		}
		reservations = append(reservations, l)
		return prefix
	}
}
