package daemon

import (
	"strconv"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/web"
)

// Page returns the contents of the status page. names permits names of files and processes; filter
// selects locks by their paths.
func (d *daemon) Page(names bool, filter string) *web.Page {
	p := &web.Page{Host: output.Printable(d.o.Name), State: "starting", Made: time.Now(), Facts: []web.Fact{}, Hosts: []web.Host{}}
	if err := d.Ready(); err != nil {
		p.NotReady = err.Error()
	}
	a := d.webSources.Load()
	if a == nil {
		return p
	}
	p.Warning = d.Warning()
	s, n, v := a.Host.Status(), a.Node.Status(), a.Host.View()
	p.Host, p.State = output.Printable(s.Name), s.State()
	number := strconv.Itoa
	p.Facts = []web.Fact{
		{Key: "State", Value: s.State()}, {Key: "Cluster", Value: n.Cluster}, {Key: "Role", Value: n.Role}, {Key: "Leader", Value: output.Printable(s.Leader)},
		{Key: "Lease left", Value: s.Lease.Round(10 * time.Millisecond).String()},
		{Key: "Entries applied", Value: strconv.FormatUint(n.Applied, 10)},
		{Key: "Locks held here", Value: number(s.Locks - s.Waiting)}, {Key: "Waiting here", Value: number(s.Waiting)},
		{Key: "Cached here", Value: number(s.Cached)}, {Key: "Files and directories", Value: strconv.FormatUint(s.Nodes, 10)},
		{Key: "Deadlocks broken here", Value: strconv.FormatUint(s.Deadlocks, 10)}, {Key: "Version", Value: Version},
	}
	leases := d.leaseWatch.leases(v, p.Made)
	if s.Session != 0 {
		leases[s.Session] = s.Lease
	}
	for _, h := range a.Node.Hosts() {
		x, _ := v.Session(h.Session)
		p.Hosts = append(p.Hosts, web.Host{Name: output.Printable(h.Name), Role: h.Role, State: string(h.State), Address: h.Address,
			Version: output.Printable(h.Version), Session: h.Session, Lease: leases[h.Session].Round(100 * time.Millisecond).Seconds(),
			TTL: x.TTL.Seconds(), Zone: output.Printable(h.Zone), Fence: output.Printable(h.Fence), DiskFull: h.DiskFull, Reports: x.Reports})
	}
	if names {
		p.Locks = web.PublicLocks(v, a.Mounts, filter, p.Made)
		p.Jobs = web.PublicJobs(v, a.Mounts, filter, p.Made)
	}
	return p
}
