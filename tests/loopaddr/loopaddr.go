// Package loopaddr reserves loopback addresses for the hosts of a test. No two test processes get
// the same address, however many run at the same time.
//
// So a host can listen on a fixed port, and on the same port after a restart. A port chosen by the
// kernel could meanwhile be taken by another process, or by the local end of a connection.
package loopaddr

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
)

// Ports for a host to listen on. The kernel itself chooses no port below 32768.
const (
	Port       = 7420 // for the other hosts' connections
	GossipPort = 7421
)

// reservationPort is open on address .254 of a reserved network until the process that reserved it
// ends.
const reservationPort = 7400

var (
	mu sync.Mutex
	// referenced here, so that the garbage collector does not close them
	reservations []net.Listener
)

// ReserveNet reserves a network and returns its first three bytes, such as "127.181.7". The
// addresses .1 to .253 belong to the caller until its process ends.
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
