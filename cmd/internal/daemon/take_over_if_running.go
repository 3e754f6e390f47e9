package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/cmd/internal/takeover"
)

// With --take-over=if-running, each of a host's daemons runs in its own container, and all have the
// same arguments:
//
//	first container    serves ───────────► hands over ── idle ── SIGTERM ── exits
//	next container           starts ─────► takes over ── serves …
//
// The service manager would restart a container that exits by itself, so the first one stays until
// it is told to stop (idle_process.go). If the next one is told to stop instead, as when an update
// is rolled back, it hands the mounts back to the first (idle_daemons.go). Either container can
// therefore be stopped safely.

// retryInterval is the delay between attempts while another daemon is starting or shutting down.
const retryInterval = 200 * time.Millisecond

// takeOverOrStart takes over from the running daemon, or starts normally if there is none. If two
// daemons start concurrently, the one that locks the data directory wins, and the other waits until
// it can take over.
func (d *daemon) takeOverOrStart(ctx context.Context) error {
	for waits := false; ; waits = true {
		var err error
		if isServed(d.o.DataDir) {
			err = d.takeOver(ctx)
			otherEnded := err != nil && !d.isReloaded && !isServed(d.o.DataDir)
			if !otherEnded && !errors.Is(err, takeover.ErrTryAgain) {
				return err
			}
		} else if err = d.start(ctx); !errors.Is(err, cluster.ErrInUse) {
			return err
		}

		if !waits {
			d.log.Info("waiting until the other daemon using this data directory is ready or has exited", "reason", err)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(retryInterval):
		}
	}
}

// isServed reports whether a daemon is listening on the socket in a data directory.
func isServed(dir string) bool {
	c, err := socket.Dial(dir)
	if err != nil {
		return false
	}
	_ = c.Close()
	return true
}
