// This file describes the services to operators. .lockfs/services, the status page and the metrics
// all use it, so that they agree on which services are down.

package lockd

import (
	"slices"
	"strings"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// A ServiceState says whether a service's followers have anybody to talk to.
type ServiceState string

const (
	ServiceUp      ServiceState = "up"      // it has a listed member
	ServiceDown    ServiceState = "down"    // it has none
	ServiceUnknown ServiceState = "unknown" // its owner has exceeded maxServiceEntries
)

// A MemberState says whether a member is listed, and why not.
type MemberState string

const (
	MemberUp          MemberState = "up"
	MemberAway        MemberState = "away"
	MemberFailing     MemberState = "failing"
	MemberSilent      MemberState = "silent"
	MemberMaintenance MemberState = "maintenance"
)

var (
	ServiceStates = []ServiceState{ServiceUp, ServiceDown, ServiceUnknown}
	MemberStates  = []MemberState{MemberUp, MemberAway, MemberFailing, MemberSilent, MemberMaintenance}
)

// IsListed reports whether followers get a member that is in this state.
func (s MemberState) IsListed() bool { return s == MemberUp || s == MemberAway }

// MaintenanceStartXattr records when a file got state.XattrMaintenance, in RFC 3339 format. The file's
// own times cannot tell, because they change when its replica registers again.
const MaintenanceStartXattr = "user.lockfs-maintenance-start"

// maxServiceEntries limits how many directory entries of one owner's services are examined, so that
// no user can crowd out the others.
const maxServiceEntries = 100_000

// A Service is a directory in which a member has registered.
type Service struct {
	Dir     *state.Node
	State   ServiceState
	Listed  int             // how many of Members are listed
	Members []ServiceMember // ordered by name
}

// A ServiceMember is a registered member, a holder that counts as one (see Member), or a name in
// maintenance. If that name has no registered member, only Name, File, State and the fields
// for the maintenance are set.
type ServiceMember struct {
	Name   string
	File   *state.Node
	State  MemberState
	Health MemberState // in maintenance, the state that it would have otherwise
	Reason string      // for the maintenance
	// MaintenanceStart is when its maintenance began. It is zero if that is unknown.
	MaintenanceStart time.Time

	Value []byte
	Host  string
	PID   uint32
	Since time.Time // when it got its state, apart from maintenance
}

// Services returns all services, ordered by inode number, and the view that they come from. Like
// MemberSearch.Find, it can wait a second for other hosts. c may be nil.
func (h *Host) Services(c *Call) ([]Service, *state.View) {
	// One search covers all directories, so that a silent host delays it only once.
	search := MemberSearch{View: h.View(), host: h, session: h.Session()}
	var services []Service
	var locked []lockedFile
	entriesByOwner := map[uint32]int{}
	for dir := range search.View.Services() {
		s := Service{Dir: dir, State: ServiceDown}
		for name, n := range search.View.Entries(dir.Ino, "") {
			entriesByOwner[dir.UID]++
			if entriesByOwner[dir.UID] > maxServiceEntries {
				s = Service{Dir: dir, State: ServiceUnknown}
				break
			}
			if n.Member != nil || n.IsInMaintenance() {
				s.add(describeMember(name, n))
			} else if len(n.Value) > 0 && !n.Symlink && search.DependsOnLock(n) {
				locked = append(locked, lockedFile{service: len(services), name: name, node: n})
			}
		}
		services = append(services, s)
	}
	if len(locked) > 0 {
		search.addHolders(c, services, locked)
	}
	return services, search.View
}

// A lockedFile is a file of a service whose holder may count as a member.
type lockedFile struct {
	service int // the position in the list of services
	name    string
	node    *state.Node
}

func (s MemberSearch) addHolders(c *Call, services []Service, locked []lockedFile) {
	files := make([]*state.Node, len(locked))
	for i, file := range locked {
		files[i] = file.node
	}
	for i, holder := range s.Find(c, files, false) {
		n, service := files[i], &services[locked[i].service]
		if holder.Token != 0 && service.State != ServiceUnknown {
			service.add(ServiceMember{Name: locked[i].name, File: n, State: MemberUp, Value: n.Value, Host: holder.Host, PID: holder.PID,
				Since: time.Unix(0, n.Mtime)})
		}
	}
	for _, service := range services {
		slices.SortFunc(service.Members, func(a, b ServiceMember) int { return strings.Compare(a.Name, b.Name) })
	}
}

func (s *Service) add(m ServiceMember) {
	s.Members = append(s.Members, m)
	if m.State.IsListed() {
		s.Listed++
		s.State = ServiceUp
	}
}

func describeMember(name string, n *state.Node) ServiceMember {
	member := ServiceMember{Name: name, File: n}
	if m := n.Member; m != nil {
		member = ServiceMember{Name: name, File: n, State: stateOfMember(m), Value: m.Value, Host: m.Host, PID: m.PID, Since: time.Unix(0, m.Since)}
	}
	if reason, isSet := n.Xattr(state.XattrMaintenance); isSet {
		member.Health = member.State
		member.State = MemberMaintenance
		member.Reason = string(reason)
		start, _ := n.Xattr(MaintenanceStartXattr)
		member.MaintenanceStart, _ = time.Parse(time.RFC3339Nano, string(start))
	}
	return member
}

// stateOfMember looks at the health first, because an away member is listed only if it is healthy.
func stateOfMember(m *state.Member) MemberState {
	switch {
	case m.Health == state.Failing:
		return MemberFailing
	case m.Health == state.Silent:
		return MemberSilent
	case m.IsAway():
		return MemberAway
	}
	return MemberUp
}
