package follow

import (
	"cmp"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/scratch"
	"github.com/lockfs/lockfs/lockd/state"
)

// A finding is what a stream has found under a name.
type finding struct {
	item *item // nil if there is nothing to list
	// isUnsettled means that the item can change without an event, as when a holder's host has not
	// answered.
	isUnsettled bool
}

// findItems returns a finding for each name, as of search.View.
func (s *Stream) findItems(c *lockd.Call, search lockd.MemberSearch, names []string, edits map[string]edit) []finding {
	findings := make([]finding, len(names))
	var files []*state.Node // those that may have a member
	var positions []int
	for i, name := range names {
		n := search.View.Lookup(s.request.Dir, name)
		if e, isEdited := edits[name]; isEdited {
			n = e.choose(n, s.mayList(n))
		}
		if !s.mayList(n) {
			continue
		}
		switch subject := s.request.Subject; {
		case subject == alias.Leader:
			findings[i] = finding{item: findLeader(s.source.Host, c, n.Ino), isUnsettled: true}
		case len(n.Value) == 0:
		case subject == alias.AllValues && scratch.IsMarked(search.View, n):
			findings[i].isUnsettled = true // the mark also ends with its host's session
		case subject == alias.AllValues:
			findings[i].item = &item{value: n.Value}
		default:
			files = append(files, n)
			positions = append(positions, i)
		}
	}
	if len(files) == 0 {
		return findings
	}

	for i, member := range search.Find(c, files, false) {
		n, found := files[i], &findings[positions[i]]
		found.isUnsettled = search.DependsOnLock(n)
		if member.Token != 0 {
			found.item = &item{value: n.Value, holder: member, isLock: n.Member == nil}
		}
	}
	return findings
}

func (s *Stream) mayList(n *state.Node) bool {
	return n != nil && !n.Dir && !n.Symlink && s.reader.OnNode(n).Includes(permission.Read)
}

// findLeader returns the holder of a file's EX lock, or nil. It has a value only if it has set one.
func findLeader(host *lockd.Host, c *lockd.Call, ino uint64) *item {
	shown := host.ShownWriter(ino)
	host.AskForHolders(c, ino)
	v := host.View()
	n := v.Node(ino)
	if n == nil {
		return nil
	}

	var writers []*lockd.LockInfo
	for _, l := range host.NewLister().Locks(ino) {
		if l.Range == nil && l.Mode.Writes() {
			writers = append(writers, &l)
		}
	}
	authorToken, writers := host.FindAuthor(c, v, n, writers, shown, true)
	if len(writers) == 0 || writers[0].Mode != queue.EX {
		return nil
	}

	l := writers[0]
	leader := &item{holder: lockd.MemberProcess{Host: l.Host, PID: cmp.Or(l.Tgid, l.PID), Token: l.Token}}
	if l.Token == authorToken && !n.Invalid {
		leader.value = n.Value
	}
	return leader
}
