package daemon

import (
	"context"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/systemd"
)

// A machine may get its addresses late during boot, and may lose one while the daemon is running.

// addressProblem returns a message if the machine has lost the --bind address, and "" otherwise.
// Anyone who can connect to the --http address can read the message, so it must not reveal any file
// paths.
func (d *daemon) addressProblem() string {
	if !settings.LacksAddress(d.o.Bind) {
		return ""
	}
	return "this machine no longer has the address " + d.o.Bind + ", so other hosts cannot reach it; restore the address, or correct " +
		"the bind setting and restart the daemon"
}

const (
	// addressTimeout is how long a starting daemon waits for the machine to get the address that
	// the daemon needs. A daemon that runs as a systemd service waits forever.
	addressTimeout  = 5 * time.Second
	addressInterval = 250 * time.Millisecond
)

// awaitAddress runs the open callback, and retries while it fails because an address is missing or
// a name does not resolve. A daemon that runs as a service retries forever, because a failed start
// would also fail the units that need its mount. A daemon started by mount.lockfs does not retry,
// because mount.lockfs does so itself.
func (d *daemon) awaitAddress(ctx context.Context, open func() error) error {
	for began, said := time.Now(), ""; ; {
		err := open()
		if err == nil || exit.Code(err) != exit.TryLater {
			return err
		}
		if settings.LacksAddress(d.o.Bind) {
			err = d.o.MissingAddressError("bind", d.o.Bind)
		}
		if IsAwaited() || (!systemd.IsListening() && time.Since(began) > addressTimeout) {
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
