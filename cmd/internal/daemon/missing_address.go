package daemon

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/cmd/internal/systemd"
)

// A machine gets its addresses late in a boot, and may lose one while the daemon runs.

// LacksAddress reports whether this machine does not have the IP address in the value of a setting,
// which may have a port. It returns false for a name.
func LacksAddress(value string) bool {
	if host, _, err := net.SplitHostPort(value); err == nil {
		value = host
	}
	ip, err := netip.ParseAddr(value)
	return err == nil && errors.Is(tryListen("udp", netip.AddrPortFrom(ip, 0).String()), unix.EADDRNOTAVAIL)
}

// missingAddress returns the error for a setting with an address that this machine does not have.
func (o *Options) missingAddress(flag, address string) *exit.Error {
	return &exit.Error{Op: "mount", Path: cmp.Or(o.sources[flag], "--"+flag), What: "this machine has no such address: " + address,
		Do:   "during a boot it may still come; if it has changed, correct this setting and restart the daemon, or run lockfs join again",
		Code: exit.TryLater, Err: cluster.ErrNoAddress}
}

// addressProblem says that the machine has lost the address of a running daemon, or returns "".
// Anybody may read it, so it names no file.
func (d *daemon) addressProblem() string {
	if !LacksAddress(d.o.Bind) {
		return ""
	}
	return "this machine no longer has the address " + d.o.Bind + ", so other hosts cannot reach it; give it back, or correct the " +
		"setting bind and restart the daemon"
}

// NoDaemonError returns the error of a command with DataDirFlags for a data directory in which no
// daemon answers. It names the address if that is what the daemon of the service lacks.
func NoDaemonError(op, dir string, flags *pflag.FlagSet) error {
	config, _ := flags.GetString("config")
	s, err := ReadSetup(cmp.Or(config, os.Getenv(envName("config")), PackagedConfig), "")
	if err != nil || s.DataDir != dir || !LacksAddress(s.Value("bind")) {
		return &exit.Error{Op: op, Path: dir, What: socket.ErrNoDaemon.Error(), Do: "start it, or give its --data-dir or --config", Code: exit.Unavailable}
	}
	e := s.options.missingAddress("bind", s.Value("bind"))
	e.Op, e.What, e.Code = op, "the daemon cannot start, since "+e.What, exit.Unavailable
	return e
}

const (
	// addressPatience is how long a daemon waits for an address, unless it runs as a service.
	addressPatience = 5 * time.Second
	addressInterval = 250 * time.Millisecond
)

// awaitAddress repeats the opening of ports while an address or a name is not there yet. A service
// waits without a limit, since a failed start would fail the units that need its mount.
// mount.lockfs repeats the start by itself.
func (d *daemon) awaitAddress(ctx context.Context, open func() error) error {
	for began, said := time.Now(), ""; ; {
		err := open()
		if err == nil || exit.Code(err) != exit.TryLater {
			return err
		}
		if LacksAddress(d.o.Bind) {
			err = d.o.missingAddress("bind", d.o.Bind)
		}
		if IsAwaited() || !systemd.IsListening() && time.Since(began) > addressPatience {
			return err
		}
		if said == "" {
			said = err.Error()
			d.log.Warn("waiting for an address", "err", err)
			d.notifyManager("STATUS=waiting for an address: " + said)
		}
		select {
		case <-time.After(addressInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
