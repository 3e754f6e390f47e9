// Package sockettable lists the sockets in the current network namespace by reading /proc/net. The
// cost is proportional to the number of sockets.
//
// The Go API of this package has no compatibility promise.
package sockettable

import (
	"errors"
	"os"

	"github.com/prometheus/procfs"
)

// Read returns the IPv4 and IPv6 sockets of the given network, "tcp" or "udp". It is not an error
// if the machine lacks IPv6.
func Read(network string) (procfs.NetIPSocket, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil, err
	}
	if network == "udp" {
		return readBoth(proc.NetUDP, proc.NetUDP6)
	}
	return readBoth(proc.NetTCP, proc.NetTCP6) //nolint:staticcheck // a kernel may lack sock_diag(7)
}

func readBoth[T procfs.NetTCP | procfs.NetUDP](readV4, readV6 func() (T, error)) (procfs.NetIPSocket, error) {
	v4, err := readV4()
	if err != nil {
		return nil, err
	}
	v6, err := readV6()
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	return append(procfs.NetIPSocket(v4), procfs.NetIPSocket(v6)...), nil
}
