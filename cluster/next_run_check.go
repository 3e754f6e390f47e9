package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/cluster/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// CheckNextRun returns an error if a run with this configuration could not continue for the host
// with this ID, whose daemon still runs. view is the state of that daemon. CheckNextRun changes
// nothing. It does not check the ports, which the running daemon has, or the contents of the files
// that it writes.
func CheckNextRun(ctx context.Context, config Config, id string, view *state.View) error {
	c := config.withDefaults()
	// Lock checks the rights before it meets the lock. The daemon may remove a file meanwhile.
	switch dir, err := storage.Lock(c.Dir, storage.LockOptions{}); {
	case err == nil:
		dir.Release()
	case !errors.Is(err, ErrInUse) && !errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("lockfs: open the data directory %s: %w", c.Dir, err)
	}
	if h, taken := view.HostByName(c.Name); taken && h.ID != id {
		return &kindError{ErrRefused, fmt.Sprintf("the name %s is taken by another host, at %s; "+
			"give this one another name with --name", c.Name, h.Address)}
	}
	flag, address := "--advertise", c.Advertise
	if address == "" {
		flag, address = "--bind", c.Bind
	}
	own, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return &kindError{ErrNoAddress, fmt.Sprintf("%s %s: %v", flag, address, err)}
	}
	var others []string
	isNew := c.Advertise != ""
	for h := range view.Hosts() {
		if h.ID != id {
			others = append(others, h.Address)
		} else if h.Address == address || h.Address == own.String() {
			isNew = false
		}
	}
	if isNew && len(others) > 0 && !listensAt(c.Bind, own) {
		return &kindError{ErrRefused, fmt.Sprintf("--advertise %s: this host does not listen there (--bind %s), so a reload cannot "+
			"tell whether the address leads to it; if it does, stop the daemon and start it again", address, c.Bind)}
	}
	if own.IP.IsLoopback() && slices.ContainsFunc(others, isRemoteAddress) {
		return &kindError{ErrRefused, fmt.Sprintf("%s %s: the other hosts of the cluster cannot connect "+
			"to a loopback address; give an address that they reach", flag, address)}
	}
	return checkCredentials(ctx, c, others[:min(len(others), maxTargets)])
}

// listensAt reports whether a listener at bind gets the connections to an address without NAT.
func listensAt(bind string, address *net.TCPAddr) bool {
	b, err := net.ResolveTCPAddr("tcp", bind)
	if err != nil || b.Port != address.Port {
		return false
	}
	if b.IP != nil && !b.IP.IsUnspecified() {
		return b.IP.Equal(address.IP)
	}
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: address.IP, Zone: address.Zone}) // fails for an address of another machine
	return err == nil && l.Close() == nil
}

// isRemoteAddress reports whether ADDR:PORT has an IP address that is not a loopback address.
func isRemoteAddress(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return ip != nil && !ip.IsLoopback()
}

// checkCredentials connects to other hosts with the TLS settings of c, and as this user. It returns an error if a
// host refuses these settings and none accepts them.
func checkCredentials(ctx context.Context, c Config, addresses []string) error {
	self := wire.Identity{Host: storage.NewID()} // a guest, like a host that asks to join
	port, err := wire.New(wire.Config{
		Listener: closedListener{}, TLS: c.TLS, Self: func() wire.Identity { return self },
		OwnUserOnly: c.OwnUserOnly, Dial: c.dial, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	defer port.Close()
	results := make(chan error, len(addresses))
	for _, address := range addresses {
		go func() {
			_, err := port.Dial(ctx, address, wire.RPC) // the port closes the connection
			results <- err
		}()
	}
	var refused error
	for range addresses {
		switch err := <-results; {
		case err == nil:
			return nil
		case wire.IsRefusal(err, wire.Certificate), wire.IsRefusal(err, wire.NeedTLS), wire.IsRefusal(err, wire.NoTLS):
			refused = &kindError{ErrRefused, "no other host accepts the TLS settings: " + err.Error()}
		case wire.IsRefusal(err, wire.OtherUser):
			refused = &kindError{ErrRefused, "this host could talk to no other: " + err.Error()}
		}
	}
	return refused
}

// closedListener is the listener of a port that only dials.
type closedListener struct{}

func (closedListener) Accept() (net.Conn, error) { return nil, net.ErrClosed }
func (closedListener) Close() error              { return nil }
func (closedListener) Addr() net.Addr            { return &net.TCPAddr{} }
