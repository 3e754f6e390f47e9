package follow

import (
	"fmt"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
)

const (
	// maxListBytes limits the text of a whole list. The manual states it.
	maxListBytes = 16 << 20

	// A stream looks at its unsettled names every maxRecheckPause. After a notice about a leader it
	// starts with minRecheckPause, because the listing of another host's locks lags behind.
	minRecheckPause = 100 * time.Millisecond
	maxRecheckPause = time.Second

	unknownLine = "unknown\n"
)

// progress is what a stream remembers from one report to the next.
type progress struct {
	list         list
	unsettled    map[string]bool
	recheckAt    time.Duration
	recheckPause time.Duration

	isScanned  bool // the list has been compared with the whole directory since the last outage
	isKnown    bool // the last report was not unknownLine
	hadOutage  bool // since the last scan
	isDraining bool

	// The reader may have entries that are not in the list, from an earlier stream. It is told to
	// clear its map at clearAt, or has been if mustClear is false.
	mustClear bool
	clearAt   time.Duration
}

// nextReport returns the lines that bring the reader up to date, and a last one that says so. It
// returns nothing if there is no news, unless isDue is set.
func (s *Stream) nextReport(c *lockd.Call, isDue bool) ([]byte, syscall.Errno) {
	host, p := s.source.Host, &s.progress
	c.ParkOnce()
	// In this order, the view is at least as new as the notices, and all its changes are marked.
	lockedInos, hasLostNotices, hadRisk := s.takeNotices()
	search := host.NewMemberSearch(s.request.Dir)
	host.AwaitObservers(c.ParkOnce)
	taken := s.source.Hub.takeChanges(s, search.View)
	search.View = taken.view
	names := taken.names

	if host.CheckLease() != nil {
		return s.reportOutage(isDue), 0
	}
	if errno := s.checkDirectory(search.View); errno != 0 {
		return nil, errno
	}
	if taken.isAll || hasLostNotices || !p.isScanned {
		names = slices.AppendSeq(s.allNames(search.View), maps.Keys(taken.edits))
	} else {
		names = append(names, s.namesToRecheck(search.View, lockedInos)...)
	}
	slices.Sort(names)
	names = slices.Compact(names)

	findings := s.findItems(c, search, names, taken.edits)
	if host.CheckLease() != nil { // it may have expired while other hosts were asked
		return s.reportOutage(isDue), 0
	}
	text := s.applyFindings(names, findings, hadRisk)
	if p.list.bytes > maxListBytes || len(text) > 2*maxListBytes {
		return nil, syscall.EFBIG
	}
	return s.endReport(text, isDue), 0
}

// takeNotices returns the files whose holders may have changed, and whether the lease has been at
// risk. A value counts, because the Hub hears of a commit before the host has credited it to a lock.
func (s *Stream) takeNotices() (inos []uint64, hasLostNotices, hadRisk bool) {
	for s.subscription != nil {
		n, ok := s.subscription.Next()
		if !ok {
			break
		}
		switch n.Kind {
		case notice.Value, notice.Converted, notice.Released, notice.Lost:
			inos = append(inos, n.Ino)
		case notice.Granted: // a member appears only with its value
			if s.request.Subject == alias.Leader {
				inos = append(inos, n.Ino)
			}
		case notice.Overflow:
			hasLostNotices = true
			hadRisk = true
		case notice.Jeopardy, notice.Safe:
			hadRisk = true
		}
	}
	return inos, hasLostNotices, hadRisk
}

func (s *Stream) reportOutage(isDue bool) []byte {
	p := &s.progress
	isNews := p.isKnown
	p.isKnown = false
	p.isScanned = false
	p.hadOutage = true
	if !isNews && !isDue {
		return nil
	}
	return []byte(unknownLine)
}

// checkDirectory fails if opening the stream again might give another result.
func (s *Stream) checkDirectory(v *state.View) syscall.Errno {
	if v.Path(s.request.Dir) != s.request.Path || checkAccess(v.Node(s.request.Dir), s.reader) != 0 {
		return syscall.ESTALE
	}
	return 0
}

func checkAccess(dir *state.Node, reader permission.User) syscall.Errno {
	switch {
	case dir == nil:
		return syscall.ENOENT
	case !dir.Dir:
		return syscall.ENOTDIR
	case !reader.MayList(dir):
		return syscall.EACCES
	}
	return 0
}

// allNames returns the names in the directory that may have an item, and those in the list.
func (s *Stream) allNames(v *state.View) []string {
	if s.request.Name != "" {
		return []string{s.request.Name}
	}
	names := slices.Collect(maps.Keys(s.progress.list.entries))
	for name, n := range v.Entries(s.request.Dir, "") {
		if len(n.Value) > 0 {
			names = append(names, name)
		}
	}
	return names
}

// namesToRecheck returns the followed names of the given files and, now and then, the unsettled ones.
func (s *Stream) namesToRecheck(v *state.View, inos []uint64) (names []string) {
	for _, ino := range inos {
		if n := v.Node(ino); n != nil && n.Parent == s.request.Dir {
			names = append(names, n.Names()...)
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !s.follows(name) })

	switch p, now := &s.progress, s.source.Host.Now(); {
	case len(names) > 0 && s.request.Subject == alias.Leader:
		p.recheckPause = minRecheckPause
		p.recheckAt = now + p.recheckPause
	case now >= p.recheckAt:
		p.recheckPause = min(2*p.recheckPause, maxRecheckPause)
		p.recheckAt = now + p.recheckPause
		names = slices.AppendSeq(names, maps.Keys(p.unsettled))
	}
	return names
}

// applyFindings updates the list, and returns the lines for the reader.
func (s *Stream) applyFindings(names []string, findings []finding, hadRisk bool) (text []byte) {
	host, p := s.source.Host, &s.progress
	now := host.Now()
	returnDeadline := now + host.SessionTTL()
	// The holders on this host step down when its daemon starts to shut down.
	isDraining := host.IsShuttingDown()
	if p.hadOutage || hadRisk || (isDraining && !p.isDraining) {
		p.list.expectAbsences(returnDeadline, p.hadOutage)
	}
	p.isDraining = isDraining

	for i, name := range names {
		if len(text) > 2*maxListBytes { // more than it takes to replace a whole list
			return text
		}
		var isKept bool
		text, isKept = p.list.update(text, name, findings[i].item, now)
		if isKept || findings[i].isUnsettled {
			p.unsettled[name] = true
		} else {
			delete(p.unsettled, name)
		}
	}

	if p.hadOutage && s.request.Subject == alias.Members {
		p.list.expectAbsences(returnDeadline, true) // for those that were not in the list before
		p.clearAt = returnDeadline
	}
	p.hadOutage = false
	p.isScanned = true
	return text
}

// endReport adds the last line to a report. Once it is time for the reader to clear its map, it
// replaces the changes with the whole list.
func (s *Stream) endReport(changes []byte, isDue bool) []byte {
	host, p := s.source.Host, &s.progress
	text := changes
	if p.mustClear && host.Now() >= p.clearAt {
		p.mustClear = false
		text = append(text[:0], "clear\n"...)
		for _, name := range slices.Sorted(maps.Keys(p.list.entries)) {
			text = p.list.entries[name].appendLine(text, name)
		}
	}

	// Right after an outage, an empty list may only mean that nobody has returned yet.
	isKnown := p.isKnown || !p.mustClear || len(p.list.entries) > 0
	isNews := len(text) > 0 || isKnown != p.isKnown
	p.isKnown = isKnown
	switch {
	case !isNews && !isDue:
		return nil
	case !isKnown:
		return append(text, unknownLine...)
	}
	return fmt.Appendf(text, "end left=%d\n", host.LeaseLeft().Milliseconds())
}
