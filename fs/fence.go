// This file contains the file system's part of fencing. The main rules are in package lockd.

package fs

import (
	"errors"
	"fmt"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// fencingXattr is a read-only extended attribute, like those in computedXattrs, except that its
// value depends on the caller.
const fencingXattr = state.XattrPrefix + "fencing"

// describeFencing returns the value of the user.lockfs.fencing attribute, which names the fence
// that would apply to an EX lock. If this host would refuse the caller such a lock, the value also
// gives the reason.
func (li *lockInspector) describeFencing(c *lockd.Call, ino uint64) []byte {
	fence, refusal := li.host.ExplainFence(c, ino)
	if refusal != nil {
		return []byte(fence.String() + " refused: " + refusal.Error())
	}
	return []byte(fence.String())
}

// maxVictimsText keeps user.lockfs.victims within the 64 KiB that an attribute may have.
const maxVictimsText = 48 << 10

// describeVictims returns the value of user.lockfs.victims. It has a line for each host that was
// asked, followed by one for each process that this host would terminate:
//
//	host name=host2 time=2027-01-31T03:00:00.000000Z terminating=1 omitted=7
//	process pid=4711 comm=backup lost=1
//
// The line of a host that does not tell has only its name.
func (li *lockInspector) describeVictims(c *lockd.Call, n *state.Node) string {
	var text []byte
	for _, a := range li.host.FindVictims(c, n.Ino) {
		var processes []byte
		omitted := 0
		for _, p := range a.Processes {
			if len(text)+len(processes) > maxVictimsText {
				omitted++
				continue
			}
			processes = notice.AppendEscaped(fmt.Appendf(processes, "process pid=%d comm=", p.PID), p.Comm)
			if p.IsLost {
				processes = append(processes, " lost=1"...)
			}
			processes = append(processes, '\n')
		}

		text = notice.AppendEscaped(append(text, "host name="...), a.Host)
		if a.Err == nil {
			text = a.Time.UTC().AppendFormat(append(text, " time="...), time.RFC3339Nano)
		}
		if a.IsTerminating {
			text = append(text, " terminating=1"...)
		}
		if omitted > 0 {
			text = fmt.Appendf(text, " omitted=%d", omitted)
		}
		text = append(append(text, '\n'), processes...)
	}
	return string(text)
}

// changeFence sets or removes a fence. A file can appear busy because another mount has not yet
// handled the RELEASE for a closed descriptor. In that case, changeFence waits for the other mounts
// and retries. This mount needs no such wait, because it handles closes in order.
func (xa *xattrs) changeFence(c *lockd.Call, ino uint64, command *statepb.Command) error {
	err := xa.host.ChangeFence(c, ino, command)
	if errors.Is(err, lockd.ErrBusy) && xa.freshness.awaitOtherMounts(c, ino) {
		return xa.host.ChangeFence(c, ino, command)
	}
	return err
}

// wouldRemoveFence reports whether a fence forbids the caller to remove, replace or move n. That is
// the case if n or a node below it has a fence and the caller is not root. Without this rule, the
// caller could get rid of the fence by recreating the file. n may be nil.
func (nc *nameChanger) wouldRemoveFence(h *fuse.InHeader, n *state.Node) bool {
	return h.Uid != 0 && n != nil && nc.host.View().ContainsFence(n)
}
