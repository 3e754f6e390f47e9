package daemon

import (
	"errors"
	"fmt"
	"io"
	"net"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/metrics"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/web"
)

// listenHTTP opens a listener for each --http address. If one fails, no listener is left open. It
// normally runs before anything else starts, so that a port conflict is reported immediately.
func (d *daemon) listenHTTP() error {
	for _, address := range d.o.HTTP {
		l, err := net.Listen("tcp", address)
		if err != nil {
			_ = d.closeHTTP() // report err instead
			// If another daemon is using both this port and the data directory, an error about the
			// data directory is more helpful.
			if inUse := storage.CheckUnused(d.o.DataDir); inUse != nil {
				return clusterError(fmt.Errorf("open the data directory %s: %w", d.o.DataDir, inUse), exit.NoInput)
			}
			return settings.ListenError("--http", address, err)
		}
		d.log.Info("HTTP", "address", l.Addr().String())
		d.web = append(d.web, web.Serve(l, d, d.metrics, d.log))
	}
	return nil
}

func (d *daemon) closeHTTP() (err error) {
	for _, server := range d.web {
		err = errors.Join(err, server.Close())
	}
	d.web = nil
	return err
}

// webSources holds the running components that supply the data for metrics, health checks and the
// status page.
type webSources struct {
	metrics.Sources
	mounted bool // all mounts are being served
}

// publishSources makes the components started so far available to HTTP handlers. It must be called
// from the goroutine that starts the daemon.
func (d *daemon) publishSources(mounted bool) {
	d.webSources.Store(&webSources{
		Sources: metrics.Sources{
			Version: Version, Host: d.host, Node: d.node, Mounts: d.mounts, Fence: d.fence, Expires: d.certificateExpiry,
			DroppedLogLines: d.streams.stderr.Dropped,
		},
		mounted: mounted,
	})
}

// metricsSources returns the components that provide metrics, or nil if they have not started yet.
func (d *daemon) metricsSources() *metrics.Sources {
	if a := d.webSources.Load(); a != nil {
		return &a.Sources
	}
	return nil
}

// writeMetrics writes the contents of .lockfs/metrics.
func (d *daemon) writeMetrics(w io.Writer) error { return metrics.Write(w, d.metrics) }
