package fs

import (
	"cmp"
	"slices"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// maxBlockers is the maximum number of sessions that blockingSessions returns.
const maxBlockers = 16

// describeBlockers lists the reasons why an EX request on n would have to wait. It ignores locks
// held by local processes. There is one line if a lock delay is in effect, and one for each other
// host that has a conflicting lock on the resource or on a directory above it.
func (li *lockInspector) describeBlockers(n *state.Node) (text string) {
	v := li.host.View()
	if at := v.FindLockDelay(n.Ino, queue.EX); at != 0 {
		text = "lock-delay=1\n"
	}
	for _, session := range li.blockingSessions(n) {
		if host := v.HostOf(session); host != "" {
			text += "host=" + host + "\n"
		}
	}
	return text
}

// blockingSessions returns the other sessions whose host locks, on n or on a directory above it,
// conflict with an EX request.
func (li *lockInspector) blockingSessions(n *state.Node) (sessions []uint64) {
	v := li.host.View()
	for mode := queue.EX; n != nil; n, mode = v.Node(n.Parent), mode.Intent() {
		for x := range v.HostLocks(n.Ino) {
			isOtherSession := v.HostOf(x.Session) != "" && x.Session != li.host.Session()
			if isOtherSession && x.Mode != queue.None && !queue.Compatible(x.Mode, mode) {
				sessions = append(sessions, x.Session)
				if len(sessions) == maxBlockers {
					return sessions
				}
			}
		}
	}
	return sessions
}

// findSilentBlocker returns the first host that is in the way of an EX request on n, and does not
// respond.
func (li *lockInspector) findSilentBlocker(c *lockd.Call, n *state.Node) string {
	for _, session := range li.blockingSessions(n) {
		if li.host.IsUnresponsive(c, session) {
			return li.host.View().HostOf(session)
		}
	}
	return ""
}

// maxReportsScanned limits the search for the waits below a directory.
const maxReportsScanned = 1 << 14

// findSilentWaiter returns the unresponsive host with the earliest wait on n's path, or "". A host
// that has died while it was waiting for a lock keeps its places in the queue until its session
// expires.
func (li *lockInspector) findSilentWaiter(c *lockd.Call, n *state.Node) string {
	v := li.host.View()
	probed := []uint64{li.host.Session()}
	for _, w := range waitsOnPath(v, n) {
		host := v.HostOf(w.Session)
		if host == "" || slices.Contains(probed, w.Session) {
			continue
		}
		if li.host.IsUnresponsive(c, w.Session) {
			return host
		}
		probed = append(probed, w.Session)
		if len(probed) > maxBlockers {
			break
		}
	}
	return ""
}

// waitsOnPath returns the reported lock requests at, above and below n, the earliest first.
func waitsOnPath(v *state.View, n *state.Node) (waits []*state.Report) {
	isRequest := func(r *state.Report) bool { return r.IsWait() && r.Kind != state.ReportRange }
	for _, ino := range v.Ancestors(nil, n.Ino) {
		for r := range v.Reports(ino) {
			if isRequest(r) {
				waits = append(waits, r)
			}
		}
	}
	if n.Dir {
		scanned := 0
		for r := range v.AllReports() {
			if isRequest(r) && r.Ino != n.Ino && slices.Contains(v.Ancestors(nil, r.Ino), n.Ino) {
				waits = append(waits, r)
			}
			scanned++
			if scanned == maxReportsScanned {
				break
			}
		}
	}
	slices.SortStableFunc(waits, func(a, b *state.Report) int { return cmp.Compare(a.FirstIndex, b.FirstIndex) })
	return waits
}

// slotQueueName is the file whose lock orders the waiters of a semaphore.
const slotQueueName = ".queue"

// isStalledSlotQueue reports whether a file is a semaphore's queue, and has no head because of a host
// that does not respond. Without that host's reports, the waiters cannot tell this from a queue that
// is moving fast, or waiting for a lock on the directory.
func (li *lockInspector) isStalledSlotQueue(c *lockd.Call, ino uint64) bool {
	v := li.host.View()
	n := v.Node(ino)
	if n == nil || n.Name != slotQueueName || !v.HasSlots(n) {
		return false
	}
	if locks := li.summarizeLocks(c, ino); locks.holders > 0 || locks.waiters == 0 {
		return false
	}
	return li.findSilentBlocker(c, n) != "" || li.findSilentWaiter(c, n) != ""
}
