package web

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// pageServicesRead limits how many services are compared with the filter. Those that are down come
// first.
const pageServicesRead = 10_000

// Services is the part of the status page that lists services and their members. It includes only
// those that every user may read, and whose paths match the page's filter.
type Services struct {
	List    []Service   `json:"list"`    // those that are down first, then by path
	Members []MemberRow `json:"members"` // those that are not up first
	More    bool        `json:"more"`    // the page leaves some out
}

// ServiceCounts holds the totals for all services, including those that the page hides. Like
// JobCounts, they reveal no more than the metrics do, and must not depend on the filter.
type ServiceCounts struct {
	Total      int  `json:"total"`
	Down       int  `json:"down"`
	Hidden     int  `json:"hidden"`
	HiddenDown int  `json:"hidden-down"`
	More       bool `json:"more"` // the counts are too low: some services are too large to examine
	// Degraded counts the services that are up, but have a member that is failing or silent.
	Degraded int `json:"degraded"`

	firstDown     []Service // up to maxNamed public services that are down
	firstDegraded []Service // the same for those that are degraded
}

// A Service is a row of the table of services.
type Service struct {
	Path
	State   lockd.ServiceState `json:"state"`
	Listed  int                `json:"listed"`
	Members int                `json:"members"` // including those that are not listed, or are hidden
	Hidden  int                `json:"hidden"`  // members that not every user may read

	// Failing counts the members that are failing or silent, apart from those in maintenance.
	Failing int `json:"failing"`

	public []lockd.ServiceMember
}

// A MemberRow is a row of `lockfs services`. Value and Reason are for display, so they are escaped,
// and may be shortened. Text has the name that the member has registered, rather than its file's.
type MemberRow struct {
	Path
	State   lockd.MemberState `json:"state"`
	Health  lockd.MemberState `json:"health,omitempty"`
	Value   string            `json:"value,omitempty"`
	Process string            `json:"process,omitempty"` // HOST:PID
	Since   time.Time         `json:"since,omitzero"`
	Reason  string            `json:"reason,omitempty"`

	MaintenanceStart time.Time `json:"maintenance-since,omitzero"`
}

// PublicServices is like PublicJobs, for the results of lockd.Host.Services.
func PublicServices(v *state.View, all []lockd.Service, mounts []*fs.Mounted, filter Filter) (*Services, ServiceCounts) {
	var counts ServiceCounts
	var public []lockd.Service
	mount := slices.IndexFunc(mounts, isPublic)
	for _, s := range all {
		if s.State == lockd.ServiceUnknown {
			counts.More = true
			continue
		}
		isHidden := mount < 0 || !mounts[mount].FS().IsWorldReadable(s.Dir)
		counts.add(s, isHidden)
		if !isHidden {
			public = append(public, s)
		}
	}
	if mount < 0 {
		return nil, counts
	}

	slices.SortStableFunc(public, func(a, b lockd.Service) int { return compareServiceStates(a.State, b.State) })
	var rows []Service
	for _, s := range public[:min(len(public), pageServicesRead)] {
		rows = append(rows, newService(v, s, mounts[mount].FS()))
	}
	slices.SortFunc(rows, func(a, b Service) int {
		return cmp.Or(compareServiceStates(a.State, b.State), strings.Compare(a.Text, b.Text))
	})
	counts.firstDown = slices.Clone(rows[:min(counts.Down-counts.HiddenDown, maxNamed)])
	for _, s := range rows {
		if s.State == lockd.ServiceUp && s.Failing > 0 && len(counts.firstDegraded) < maxNamed {
			counts.firstDegraded = append(counts.firstDegraded, s)
		}
	}

	services := chooseServices(rows, filter)
	services.More = services.More || len(public) > len(rows)
	return services, counts
}

// compareServiceStates puts down before up.
func compareServiceStates(a, b lockd.ServiceState) int { return cmp.Compare(a, b) }

func (c *ServiceCounts) add(s lockd.Service, isHidden bool) {
	isDown := s.State == lockd.ServiceDown
	c.Total++
	if isHidden {
		c.Hidden++
	}
	if isDown {
		c.Down++
	}
	if isDown && isHidden {
		c.HiddenDown++
	}
	if !isDown && countFailing(s) > 0 {
		c.Degraded++
	}
}

func countFailing(s lockd.Service) (count int) {
	for _, m := range s.Members {
		if m.State == lockd.MemberFailing || m.State == lockd.MemberSilent {
			count++
		}
	}
	return count
}

func newService(v *state.View, s lockd.Service, mountFS *fs.FS) Service {
	row := Service{Path: NewPath(v.Path(s.Dir.Ino)), State: s.State, Listed: s.Listed, Members: len(s.Members), Failing: countFailing(s)}
	for _, m := range s.Members {
		if mountFS.IsWorldReadable(m.File) {
			row.public = append(row.public, m)
		} else {
			row.Hidden++
		}
	}
	return row
}

// chooseServices returns up to pageRows services, and as many members, that match the filter.
func chooseServices(rows []Service, filter Filter) *Services {
	matching := []Service{} // non-nil, so that JSON shows []
	up, others := []MemberRow{}, []MemberRow{}
	memberCount := 0
	for _, s := range rows {
		if filter.matches(s.Path.Path) {
			matching = append(matching, s)
		}
		prefix := strings.TrimSuffix(s.Path.Path, "/") + "/"
		for _, m := range s.public {
			if !filter.matches(prefix + m.Name) {
				continue
			}
			memberCount++
			list := &others
			if m.State == lockd.MemberUp {
				list = &up
			}
			if len(*list) < pageRows {
				*list = append(*list, newMemberRow(prefix, m))
			}
		}
	}
	return &Services{
		List: slices.Clone(firstRows(matching)), Members: firstRows(append(others, up...)),
		More: len(matching) > pageRows || memberCount > pageRows,
	}
}

// newMemberRow returns a member's row. prefix is its service's path, with a trailing slash.
func newMemberRow(prefix string, m lockd.ServiceMember) MemberRow {
	row := MemberRow{Path: NewPath(prefix + m.Name), State: m.State, Health: m.Health, Since: m.Since, MaintenanceStart: encodableTime(m.MaintenanceStart)}
	row.Text = NewPath(prefix + withKeys(m.Name)).Text
	row.Value = NewPath(strings.TrimSuffix(string(m.Value), "\n")).Text
	row.Reason = printableProse(NewPath(m.Reason).Path)
	if m.Host != "" {
		row.Process = fmt.Sprintf("%s:%d", output.Printable(m.Host), m.PID)
	}
	return row
}
