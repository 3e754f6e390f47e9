package daemon

import (
	"github.com/lockfs/lockfs/fs"
)

// statusRequest asks for a Status.
type statusRequest struct{}

// Status is what the daemon reports through its socket. It is available even when there is no mount
// to read .lockfs/status from.
type Status struct {
	Mounts []string // the configured mount points
	// WaitsFor says what the daemon is waiting for before it can mount, and what to do about it. It
	// is empty once the mounts are served.
	WaitsFor string
	Witness  bool // the daemon is a witness, and never mounts anything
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
	s.Witness = d.o.Witness
	s.Facts = append(s.Facts, d.statusFields()...)
	s.Hosts = d.hostStatuses()
	return s
}

// QueryStatus returns the Status of the daemon that uses the data directory dir, or
// socket.ErrNoDaemon if no daemon is running.
func QueryStatus(dir string) (s Status, err error) {
	err = queryDaemon(dir, request{Status: &statusRequest{}}, &s)
	return s, err
}
