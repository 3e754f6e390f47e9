package settings

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cluster/sockettable"
	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// A port is an address on which the daemon listens.
type port struct {
	flag    string
	network string // tcp or udp
	address string // unresolved, as configured
}

// ports returns every port that the daemon listens on.
func (o *Options) ports() []port {
	list := []port{{"--bind", "tcp", o.Bind}, {"--gossip", "tcp", o.Gossip}, {"--gossip", "udp", o.Gossip}}
	for _, address := range o.HTTP {
		list = append(list, port{"--http", "tcp", address})
	}
	return list
}

// CheckPorts verifies that the new daemon will be able to open all its ports once the running
// daemon, whose PID is pid, has closed its own.
func (o *Options) CheckPorts(pid int) error {
	ports := o.ports()
	addresses := make([]*net.TCPAddr, len(ports))
	for i, p := range ports {
		a, err := net.ResolveTCPAddr("tcp", p.address)
		if err != nil {
			return ListenError(p.flag, p.address, err)
		}
		addresses[i] = a
		for j, earlier := range ports[:i] {
			if earlier.network == p.network && overlap(a, addresses[j]) {
				return ListenError(p.flag, p.address, fmt.Errorf("%w by %s", unix.EADDRINUSE, earlier.flag))
			}
		}

		err = probePort(p.network, a.String())
		if errors.Is(err, unix.EADDRNOTAVAIL) {
			return o.MissingAddressError(strings.TrimPrefix(p.flag, "--"), p.address)
		}
		if err != nil && (!errors.Is(err, unix.EADDRINUSE) || isUsedByOthers(p.network, a, pid)) {
			return ListenError(p.flag, p.address, err)
		}
	}
	return o.checkAdvertisedPort(addresses[0], pid)
}

// checkAdvertisedPort catches an operator who has changed --bind but forgotten --advertise. It
// returns an error if the running daemon listens on the advertised address and the new daemon would
// not.
func (o *Options) checkAdvertisedPort(bind *net.TCPAddr, pid int) error {
	a, err := net.ResolveTCPAddr("tcp", o.Advertise)
	if err != nil || a.Port == 0 || overlap(a, bind) {
		return nil
	}
	isInUse := errors.Is(probePort("tcp", a.String()), unix.EADDRINUSE)
	if !isInUse || isUsedByOthers("tcp", a, pid) {
		return nil
	}
	return &exit.Error{Op: "mount", Path: "--advertise " + o.Advertise, What: "this host does not listen there (--bind " + o.Bind + ")",
		Do: "change both settings", Code: exit.Refused}
}

// ListenError returns the error for a failure to listen on address. flag names the setting, such as
// "--http".
func ListenError(flag, address string, err error) error {
	code := addressErrorCode(err)
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		err = op.Err
	}
	return &exit.Error{Op: "mount", Path: flag + " " + address, What: err.Error(),
		Do: "use a free port on one of this host's addresses", Code: code}
}

// probePort tests whether this process can listen on an address, and then closes the socket again.
func probePort(network, address string) (err error) {
	var socket io.Closer
	if network == "udp" {
		socket, err = net.ListenPacket(network, address)
	} else {
		socket, err = net.Listen(network, address)
	}
	if err != nil {
		return err
	}
	return socket.Close()
}

// overlap reports whether listening on a and b at the same time would conflict.
func overlap(a, b *net.TCPAddr) bool {
	if a.Port == 0 || a.Port != b.Port {
		return false
	}
	isWildcard := func(ip net.IP) bool { return ip == nil || ip.IsUnspecified() }
	return a.IP.Equal(b.IP) || isWildcard(a.IP) || isWildcard(b.IP)
}

// isUsedByOthers reports whether a busy port would remain in use after the given process exits. It
// returns false if that process's descriptors cannot be read from /proc.
func isUsedByOthers(network string, a *net.TCPAddr, pid int) bool {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return false
	}
	files, err := process.FileDescriptorTargets()
	if err != nil || !slices.ContainsFunc(files, func(f string) bool { return f != "" }) {
		return false
	}

	listeners := findListeners(network, a)
	return len(listeners) == 0 || slices.ContainsFunc(listeners, func(s string) bool { return !slices.Contains(files, s) })
}

// findListeners returns the sockets that listen on the given address. Each has the form
// "socket:[INODE]", like the links in /proc/PID/fd.
func findListeners(network string, a *net.TCPAddr) (sockets []string) {
	table, _ := sockettable.Read(network) // on failure, report none
	for _, s := range table {
		listens := network == "udp" || s.St == unix.BPF_TCP_LISTEN
		if listens && overlap(a, &net.TCPAddr{IP: s.LocalAddr, Port: int(s.LocalPort)}) {
			sockets = append(sockets, fmt.Sprintf("socket:[%d]", s.Inode))
		}
	}
	return sockets
}

// addressErrorCode returns the exit code for an unusable address. For a failure that may be
// temporary, it picks a code after which the service manager restarts the daemon.
func addressErrorCode(err error) int {
	name := (*net.DNSError)(nil)
	switch {
	case errors.Is(err, unix.EADDRINUSE):
		return exit.Unavailable
	case errors.Is(err, unix.EADDRNOTAVAIL), errors.As(err, &name):
		return exit.TryLater
	}
	return exit.NoInput
}

// LacksAddress reports whether this machine does not have the given IP address, which may include a
// port. It returns false for a host name.
func LacksAddress(value string) bool {
	if host, _, err := net.SplitHostPort(value); err == nil {
		value = host
	}
	ip, err := netip.ParseAddr(value)
	return err == nil && errors.Is(probePort("udp", netip.AddrPortFrom(ip, 0).String()), unix.EADDRNOTAVAIL)
}

// MissingAddressError returns the error for a setting whose address is not assigned to this
// machine.
func (o *Options) MissingAddressError(flag, address string) *exit.Error {
	return &exit.Error{Op: "mount", Path: cmp.Or(o.sources[flag], "--"+flag), What: "this machine has no such address: " + address,
		Do:   "during boot, it may still appear; if it has changed, correct this setting and restart the daemon, or run lockfs join again",
		Code: exit.TryLater, Err: cluster.ErrNoAddress}
}
