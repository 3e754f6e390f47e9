package controldir

import (
	"strconv"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

const (
	maxListedHolders   = 1000 // of the resource itself, or of a semaphore's slots
	maxListedRelatives = 64   // locks above it, and also locks below it
)

// ResourceStatus returns the contents of name@nl,status, or nil if the resource is gone. It tells
// the caller nothing that held/ and waiting/ would not. The manual's reference describes the format.
// For isSync, see lockd.Host.FindAuthor.
func (f *FS) ResourceStatus(c *lockd.Call, ino uint64, visibility permission.Visibility, isSync bool) []byte {
	c.ParkOnce()
	shown := f.host.ShownWriter(ino)
	f.host.AskForHolders(c, ino)
	if f.host.IsCrowded(ino) {
		f.options.Shared.crowdMu.Lock()
		defer f.options.Shared.crowdMu.Unlock()
	}

	s := statusText{host: f.host, view: f.host.View(), lister: f.host.NewLister()}
	n := s.view.Node(ino)
	if n == nil {
		return nil
	}
	holders, waiterCount := s.locksOf(n)
	authorToken, holders := f.host.FindAuthor(c, s.view, n, holders, shown, isSync)
	s.addResource(n, holders, waiterCount, authorToken, f.HighestSlot(n))

	s.room = maxListedRelatives
	for dir := s.view.Node(n.Parent); dir != nil; dir = s.view.Node(dir.Parent) {
		s.addRelative("above", dir)
	}
	if n.Dir {
		s.room = maxListedRelatives
		if _, hasSlots := n.Xattr(state.XattrSlots); hasSlots {
			s.room = maxListedHolders
		}
		locked := f.findLockedForStatus(s.view, n)
		s.addLocksBelow(n, locked, visibility.User)
	}
	return s.text
}

// findLockedForStatus returns the locked nodes below dir. It avoids a scan of all locks if dir is small
// and flat, because in a mount of a subtree, each request for a slot reads its directory's status.
func (f *FS) findLockedForStatus(v *state.View, dir *state.Node) lockedNodes {
	locked := lockedNodes{dir.Ino: lockedBelow}
	count := 0
	for _, child := range v.Entries(dir.Ino, "") {
		count++
		if child.Dir || count > maxListedHolders {
			locked, _ = f.findLockedNodes(false)
			break
		}
		if (locksDir{}).hasLocksToShow(f, v, child.Ino) {
			locked[child.Ino] = lockedItself
		}
	}
	return locked
}

// statusText builds the result of ResourceStatus.
type statusText struct {
	host   *lockd.Host
	view   *state.View
	lister *lockd.Lister
	text   []byte
	room   int // how many more locks addRelative may list
}

func (s *statusText) addResource(n *state.Node, holders []*lockd.LockInfo, waiterCount int, authorToken uint64, highestSlot string) {
	valid := "1"
	if n.Invalid {
		valid = "0"
	}
	slots, _ := n.Xattr(state.XattrSlots)

	line := keyValueWords("file")
	line.add("generation", strconv.FormatUint(s.view.Generation(n), 10))
	line.add("valid", valid)
	line.add("holders", strconv.Itoa(len(holders)))
	line.add("waiters", strconv.Itoa(waiterCount))
	line.add("slots", string(slots))
	line.add("highest-slot", highestSlot)
	s.addLine(line)

	for _, l := range holders[:min(len(holders), maxListedHolders)] {
		line = keyValueWords("held")
		s.describeHolder(&line, l)
		if l.Mode.Writes() && l.Token == authorToken {
			line.add("wrote", "1")
		}
		s.addLine(line)
	}
}

// addLocksBelow lists the locks in the directories that the user may list.
func (s *statusText) addLocksBelow(dir *state.Node, locked lockedNodes, user permission.User) {
	if locked[dir.Ino]&lockedBelow == 0 || !user.MayList(dir) {
		return
	}
	for _, child := range s.view.Entries(dir.Ino, "") {
		if s.room == 0 {
			return
		}
		if locked[child.Ino]&lockedItself != 0 {
			s.addRelative("below", child)
		}
		s.addLocksBelow(child, locked, user)
	}
}

func (s *statusText) addRelative(relation string, n *state.Node) {
	holders, _ := s.locksOf(n)
	for _, l := range holders[:min(len(holders), s.room)] {
		line := keyValueWords(relation)
		line.add("path", s.view.Path(n.Ino))
		s.describeHolder(&line, l)
		s.addLine(line)
		s.room--
	}
}

// locksOf ignores byte ranges and NL locks, which block no request for the whole resource.
func (s *statusText) locksOf(n *state.Node) (holders []*lockd.LockInfo, waiterCount int) {
	locks := s.lister.Locks(n.Ino)
	for i := range locks {
		l := &locks[i]
		if l.Range != nil {
			continue
		}
		if l.Mode != queue.None && l.Mode != queue.NL {
			holders = append(holders, l)
		}
		if l.Wanted != queue.None {
			waiterCount++
		}
	}
	return holders, waiterCount
}

func (s *statusText) describeHolder(line *keyValueWords, l *lockd.LockInfo) {
	line.add("mode", modeName(l.Mode))
	line.add("host", l.Host)
	line.add("pid", strconv.FormatUint(uint64(processID(l)), 10))
	line.add("uid", strconv.FormatUint(uint64(l.UID), 10))
	addProcessName(line.add, "", s.lister.Comm(l))
	line.add("token", strconv.FormatUint(l.Token, 10))
	line.add("since", formatTime(l.Since))
	if options, _ := s.host.HoldOptionsOf(l); options != nil && options.Key == 0 && l.IsOrphan() {
		line.add("hold", "1")
	}
}

func (s *statusText) addLine(line keyValueWords) {
	s.text = append(append(s.text, line...), '\n')
}
