package control

import (
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/lockd"
)

// A ServiceList describes the services in a part of the tree.
type ServiceList struct {
	Services    []Service // sorted by path
	OmittedUIDs []string  // the users who own too many services or members for the daemon to list
	Hidden      int       // how many services are down, but may not be listed by the caller
}

// A Service is an element of `lockfs services --json`. For the fields that end in Bytes, see NonUTF8.
type Service struct {
	Path      string              `json:"path"`
	PathBytes []byte              `json:"path-bytes,omitempty"`
	State     lockd.ServiceState  `json:"state"`
	UID       uint32              `json:"uid"`
	Listed    uint32              `json:"listed"`
	Hidden    uint32              `json:"hidden"` // members that the caller may not read
	Members   []ServiceMemberJSON `json:"members"`
}

// A ServiceMemberJSON is a lockd.ServiceMember, as read from .lockfs/services and printed as JSON.
type ServiceMemberJSON struct {
	Name        string            `json:"name"`
	NameBytes   []byte            `json:"name-bytes,omitempty"`
	State       lockd.MemberState `json:"state"`
	Health      lockd.MemberState `json:"health,omitempty"`
	Value       string            `json:"value,omitempty"`
	ValueBytes  []byte            `json:"value-bytes,omitempty"`
	Host        string            `json:"host,omitempty"`
	PID         uint32            `json:"pid,omitempty"`
	Since       time.Time         `json:"since,omitzero"`
	Reason      string            `json:"reason,omitempty"`
	ReasonBytes []byte            `json:"reason-bytes,omitempty"`
}

// Services reads .lockfs/services and returns the services at or below a tree path.
func (m Mount) Services(op, path string) (list ServiceList, err error) {
	text, err := m.readReport("services", path)
	if errors.Is(err, os.ErrNotExist) {
		return list, exit.DaemonTooOld(op, m.Point)
	} else if err != nil {
		return list, exit.Of(op, m.Point, err)
	}

	prefix := strings.TrimSuffix("/"+path, "/") + "/"
	for line := range strings.Lines(string(text)) {
		switch kind, fields := ParseWords(line); {
		case kind == "service":
			list.Services = append(list.Services, parseService(fields))
		case kind == "member" && len(list.Services) > 0:
			last := &list.Services[len(list.Services)-1]
			last.Members = append(last.Members, parseMember(fields))
		case kind == "hidden" && strings.HasPrefix(fields.Get("directory")+"/", prefix):
			list.Hidden++
		case kind == "omitted":
			list.OmittedUIDs = append(list.OmittedUIDs, fields.Get("uid"))
		}
	}
	list.Services = slices.DeleteFunc(list.Services, func(s Service) bool { return !strings.HasPrefix(s.Path+"/", prefix) })
	slices.SortFunc(list.Services, func(a, b Service) int { return strings.Compare(a.Path, b.Path) })
	return list, nil
}

func parseService(f Fields) Service {
	return Service{
		Path: f.Get("path"), PathBytes: NonUTF8(f.Get("path")), State: lockd.ServiceState(f.Get("state")),
		UID: f.number("uid"), Listed: f.number("listed"), Hidden: f.number("hidden"),
		Members: []ServiceMemberJSON{}, // not nil, so that it encodes as [] in JSON
	}
}

func parseMember(f Fields) ServiceMemberJSON {
	return ServiceMemberJSON{
		Name: f.Get("name"), NameBytes: NonUTF8(f.Get("name")),
		State: lockd.MemberState(f.Get("state")), Health: lockd.MemberState(f.Get("health")),
		Value: f.Get("value"), ValueBytes: NonUTF8(f.Get("value")),
		Host: f.Get("host"), PID: f.number("pid"), Since: ParseTime(f.Get("since")),
		Reason: f.Get("reason"), ReasonBytes: NonUTF8(f.Get("reason")),
	}
}

// number returns the value of a key, or 0 if it is missing.
func (fs Fields) number(key string) uint32 {
	n, _ := strconv.ParseUint(fs.Get(key), 10, 32)
	return uint32(n)
}
