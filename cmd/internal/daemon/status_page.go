package daemon

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/web"
)

// Page returns the contents of the status page. File and process names are included only if the
// boolean argument is true. The filter argument selects locks by path.
func (d *daemon) Page(names bool, filter string) *web.Page {
	p := &web.Page{Host: output.Printable(d.o.Name), State: "starting", Made: time.Now(), Facts: []web.StatusField{}, Hosts: []web.Host{}}
	if err := d.Ready(); err != nil {
		p.NotReady = err.Error()
	}
	a := d.webSources.Load()
	if a == nil {
		p.Summarize()
		return p
	}

	p.Warning = d.Warning()
	s := a.Host.Status()
	n := a.Node.Status()
	v := a.Host.View()
	p.Host = output.Printable(s.Name)
	p.State = s.State()
	number := strconv.Itoa
	p.Facts = []web.StatusField{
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
		host := web.Host{Name: output.Printable(cmp.Or(h.Name, h.Address)), Role: h.Role, State: string(h.State), Address: h.Address,
			Version: output.Printable(h.Version), Session: h.Session, Lease: leases[h.Session].Round(100 * time.Millisecond).Seconds(),
			TTL: x.TTL.Seconds(), Zone: output.Printable(h.Zone), Fence: output.Printable(h.Fence), DiskFull: h.DiskFull, Reports: x.Reports}
		host.SetDown(h.Transient)
		p.Hosts = append(p.Hosts, host)
	}

	mounts := a.Mounts
	p.IsOutdated = s.Session == 0 && p.NotReady != ""
	if !names || p.IsOutdated {
		mounts = nil // names are shown only through a public mount
	}
	paths := web.NewFilter(filter, mounts)
	p.Locks, p.LockCounts = web.PublicLocks(v, mounts, paths, p.Made)
	p.Jobs, p.JobCounts = web.PublicJobs(v, mounts, paths, p.Made)
	services, servicesView := a.Host.Services(nil)
	p.Services, p.ServiceCounts = web.PublicServices(servicesView, services, mounts, paths)

	if s.Leader != "" {
		p.Health.Tolerance = new(a.Node.FailureTolerance())
	}
	a.addProblems(&p.Health, p.Made)
	p.Summarize()
	return p
}

// addProblems adds the problems that are not evident from the rest of the status page. It uses the
// same thresholds as examples/monitoring/alerts.yml. The messages are public, so they must not
// contain paths.
func (a *webSources) addProblems(h *web.Health, now time.Time) {
	n, v := a.Node.Status(), a.Host.View()
	if n.DiskError != "" {
		h.Fail("This host cannot write its log. See disk-error in lockfs status.")
	}
	if len(n.DiffersFrom) > 0 {
		h.Fail("This host's state differs from that of " + output.Printable(strings.Join(n.DiffersFrom, ", ")) + ".")
	}
	if nodes, bytes := v.Counts(); nodes > v.Limits().Nodes/10*9 || bytes > v.Limits().Bytes/10*9 {
		h.Warn("The tree has reached 90% of max-nodes or max-bytes.")
	}
	if a.Expires != nil && a.Expires().Sub(now) < 14*24*time.Hour {
		h.Warn("This host's certificate is valid for less than 14 more days.")
	}
}
