package daemon

import (
	"github.com/lockfs/lockfs/fs"
)

// statusRequest asks for a Status.
type statusRequest struct{}

// Status is what a daemon tells through the socket in its data directory, also before it has a
// mount.
type Status struct {
	Mounts []string // its mount points
	// what it waits for before it serves them, and what to do; empty: it serves them
	WaitsFor string
	Witness  bool // it never has a mount
	Facts    []fs.StatusField
	Hosts    []fs.HostStatus
}

func (d *daemon) isServing() bool {
	a := d.webSources.Load()
	return a != nil && a.mounted
}

func (d *daemon) describeStatus() (s Status) {
	for _, m := range d.o.Mounts {
		s.Mounts = append(s.Mounts, m.Dir)
	}
	switch {
	case !d.hasLog():
		return s
	case !d.isServing():
		s.WaitsFor = d.findStartBlocker().String()
		s.Facts = []fs.StatusField{{Key: "host", Value: d.node.Name()}, {Key: "state", Value: "waiting"}, {Key: "waits-for", Value: s.WaitsFor}}
	case d.o.Witness:
		s.Facts = d.witnessFields()
	default:
		return s
	}
	s.Witness, s.Facts, s.Hosts = d.o.Witness, append(s.Facts, d.statusFields()...), d.hostStatuses()
	return s
}

// QueryStatus asks the daemon that uses a data directory. It returns socket.ErrNoDaemon if there is
// none.
func QueryStatus(dir string) (s Status, err error) {
	err = queryDaemon(dir, request{Status: &statusRequest{}}, &s)
	return s, err
}
