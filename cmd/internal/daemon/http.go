package daemon

import (
	"fmt"
	"io"
	"net"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/metrics"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/web"
)

// listenHTTP opens the port of --http. It runs before anything else starts, so that a port in use
// is an error at once.
func (d *daemon) listenHTTP() error {
	if d.o.HTTP == "" {
		return nil
	}
	l, err := net.Listen("tcp", d.o.HTTP)
	if err != nil {
		// by a daemon that has this port, too
		if inUse := storage.CheckUnused(d.o.DataDir); inUse != nil {
			return clusterError(fmt.Errorf("open the data directory %s: %w", d.o.DataDir, inUse), exit.NoInput)
		}
		return settings.ListenError("--http", d.o.HTTP, err)
	}
	d.log.Info("HTTP", "address", l.Addr().String())
	d.web = web.Serve(l, d, d.metrics, d.log)
	return nil
}

// webSources are the started parts of the daemon, for metrics, health checks and the status page.
type webSources struct {
	metrics.Sources
	mounted bool // every mount is served
}

// publishSources makes the parts that have started available to HTTP requests. The goroutine that
// starts the daemon calls it.
func (d *daemon) publishSources(mounted bool) {
	d.webSources.Store(&webSources{
		Sources: metrics.Sources{Version: Version, Host: d.host, Node: d.node, Mounts: d.mounts, Fence: d.fence, Expires: d.certificateExpiry},
		mounted: mounted,
	})
}

// metricsSources returns the parts that provide metrics, or nil before they have started.
func (d *daemon) metricsSources() *metrics.Sources {
	if a := d.webSources.Load(); a != nil {
		return &a.Sources
	}
	return nil
}

// writeMetrics writes the contents of .lockfs/metrics.
func (d *daemon) writeMetrics(w io.Writer) error { return metrics.Write(w, d.metrics) }
