// This file finds a host that has died while it was waiting for a lock. Its requests keep their
// places in the queue until its session expires.

package fs

import (
	"cmp"
	"slices"
	"sync"

	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/recent"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// maxReportsScanned limits the search for the waits below a directory.
const maxReportsScanned = 1 << 14

// lockInspector describes the locks that all hosts have on a resource.
type lockInspector struct {
	*core
	control *controldir.FS

	summaries recent.Results[uint64, lockSummary] // by inode number
	summaryMu sync.Mutex                          // serializes scans of crowds, so that callers share one
}

// findSilentWaiter returns the unresponsive host with the earliest wait on n's path, or "".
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
