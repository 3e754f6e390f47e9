package daemon

import (
	"context"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/systemd"
)

// A machine gets its addresses late in a boot, and may lose one while the daemon runs.

// addressProblem says that the machine has lost the address of a running daemon, or returns "".
// Anybody may read it, so it names no file.
func (d *daemon) addressProblem() string {
	if !settings.LacksAddress(d.o.Bind) {
		return ""
	}
	return "this machine no longer has the address " + d.o.Bind + ", so other hosts cannot reach it; restore the address, or correct " +
		"the bind setting and restart the daemon"
}

const (
	// addressTimeout is how long a daemon waits for an address, unless it runs as a service.
	addressTimeout  = 5 * time.Second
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
		if settings.LacksAddress(d.o.Bind) {
			err = d.o.MissingAddressError("bind", d.o.Bind)
		}
		if IsAwaited() || !systemd.IsListening() && time.Since(began) > addressTimeout {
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
