package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/cmd/internal/takeover"
)

// With --take-over=if-running each daemon of a host is in a container of its own, and all have the
// same arguments:
//
//	first container    serves ───────────► hands over ── idle ── SIGTERM ── ends
//	next container           starts ─────► takes over ── serves …
//
// The service manager would start a container again that ends by itself, so the first one stays
// until it is told to end (idle_process.go). If the next one is told to end instead, as when an
// update is undone, it gives the mounts back to the first one (standbys.go). So either container
// may end.

// retryInterval is the time between two attempts while another daemon is starting or ending.
const retryInterval = 200 * time.Millisecond

// takeOverOrStart takes over from the running daemon, or starts if there is none. The lock of the
// data directory decides between two that start at once: the other one then waits until it can take
// over.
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

// isServed reports whether a daemon answers on the socket in a data directory.
func isServed(dir string) bool {
	c, err := socket.Dial(dir)
	if err != nil {
		return false
	}
	_ = c.Close() // a socket
	return true
}
