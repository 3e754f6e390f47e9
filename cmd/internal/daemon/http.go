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

// listenHTTP opens the ports of --http, all or none. It runs before anything else starts, so that a
// port in use is an error at once.
func (d *daemon) listenHTTP() error {
	for _, address := range d.o.HTTP {
		l, err := net.Listen("tcp", address)
		if err != nil {
			_ = d.closeHTTP() // err is the reason
			// by a daemon that has this port, too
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
