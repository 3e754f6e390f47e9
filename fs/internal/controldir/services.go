package controldir

import (
	"maps"
	"slices"
	"strconv"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// servicesFile is .lockfs/services. It has a `service` line for each service whose directory the
// caller may list, followed by a `member` line for each of its members that the caller may read.
// Any other service that is down gets a `hidden` line. An `omitted` line names each owner whose
// services or members do not all fit.
type servicesFile struct{ publicFile }

// maxServicesText limits how many bytes can describe one user's services and members, so that no
// user can crowd out the others. It is enough for about 30,000 members.
const maxServicesText = 4 << 20

func (r servicesFile) open(f *FS, c *lockd.Call, flags uint32) (virtualfile.File, syscall.Errno) {
	return r.openFor(f, c, 0, flags)
}

func (servicesFile) openFor(f *FS, c *lockd.Call, named uint64, _ uint32) (virtualfile.File, syscall.Errno) {
	leave, errno := f.options.Shared.listingTurns.Enter(c)
	if errno != 0 {
		return nil, errno
	}
	defer leave()

	services, v := f.host.Services(c)
	reader := f.options.Permissions.VisibilityOf(c).Naming(named)
	t := servicesText{view: v, reader: reader, bytesByOwner: map[uint32]int{}, omitted: map[uint32]bool{}}
	for _, s := range services {
		t.addService(s)
	}
	for _, uid := range slices.Sorted(maps.Keys(t.omitted)) {
		line := keyValueWords("omitted")
		line.add("uid", strconv.FormatUint(uint64(uid), 10))
		t.addLine(uid, line)
	}
	return &virtualfile.Text{Bytes: t.text}, 0
}

// servicesText builds the contents of .lockfs/services for one reader.
type servicesText struct {
	view   *state.View
	reader permission.Visibility

	text         []byte
	bytesByOwner map[uint32]int
	omitted      map[uint32]bool // by owner
}

func (t *servicesText) addService(s lockd.Service) {
	owner := s.Dir.UID
	if s.State == lockd.ServiceUnknown || t.bytesByOwner[owner] > maxServicesText {
		t.omitted[owner] = true
		return
	}
	if !t.reader.CanRead(s.Dir) {
		if s.State == lockd.ServiceDown {
			t.addLine(owner, hiddenLine(t.view, t.reader, s.Dir.Ino))
		}
		return
	}

	count := len(s.Members)
	readable := slices.DeleteFunc(s.Members, func(m lockd.ServiceMember) bool {
		return !t.reader.User.OnNode(m.File).Includes(permission.Read)
	})
	line := keyValueWords("service")
	line.add("path", t.view.Path(s.Dir.Ino))
	line.add("state", string(s.State))
	line.add("uid", strconv.FormatUint(uint64(owner), 10))
	line.add("listed", strconv.Itoa(s.Listed))
	line.add("hidden", strconv.Itoa(count-len(readable)))
	t.addLine(owner, line)

	for _, m := range readable {
		if t.bytesByOwner[m.File.UID] > maxServicesText {
			t.omitted[m.File.UID] = true
		} else {
			t.addLine(m.File.UID, memberLine(m))
		}
	}
}

func (t *servicesText) addLine(owner uint32, line keyValueWords) {
	t.bytesByOwner[owner] += len(line)
	t.text = append(append(t.text, line...), '\n')
}

func memberLine(m lockd.ServiceMember) keyValueWords {
	line := keyValueWords("member")
	line.add("name", m.Name)
	line.add("state", string(m.State))
	line.add("health", string(m.Health))
	if m.Host != "" {
		line.add("host", m.Host)
		line.add("pid", strconv.FormatUint(uint64(m.PID), 10))
		line.add("since", formatTime(m.Since))
	}
	line.add("reason", m.Reason)
	line.add("value", string(m.Value))
	return line
}
