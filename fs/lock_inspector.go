package fs

import (
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/recent"
	"github.com/lockfs/lockfs/fs/internal/sequencer"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// lockInspector describes the locks that all hosts have on a resource.
type lockInspector struct {
	*core
	control *controldir.FS

	summaries recent.Results[uint64, lockSummary] // by inode number
	summaryMu sync.Mutex                          // serializes scans of crowds, so that callers share one
}

// lockSummary describes the locks of a resource on all hosts.
type lockSummary struct {
	holders, waiters int
	mode             queue.Mode // the join of the granted modes
	// token is the highest fencing token that this host knows of for the resource. Another host may
	// have issued a higher one, because a host that has the lock cached grants it without writing
	// to the log.
	token uint64
}

// summarizeLocks returns the lock summary of a resource. If the resource has at least
// lockd.CrowdSize locks and requests, the result is cached and may be slightly stale.
func (li *lockInspector) summarizeLocks(c *lockd.Call, ino uint64) *lockSummary {
	if li.summaries.Get(ino) == nil && li.host.IsCrowded(ino) {
		c.ParkOnce()
		li.summaryMu.Lock()
		defer li.summaryMu.Unlock()
	}
	if s := li.summaries.Get(ino); s != nil {
		return s
	}

	s, began := new(lockSummary), time.Now()
	li.host.EachLockMode(ino, func(mode, wanted queue.Mode, token uint64) {
		if mode != queue.None {
			s.holders++
		}
		if wanted != queue.None {
			s.waiters++
		}
		s.mode, s.token = queue.Join(s.mode, mode), max(s.token, token)
	})
	if s.holders+s.waiters >= lockd.CrowdSize {
		li.summaries.Keep(ino, s, began)
	}
	return s
}

func (li *lockInspector) highestSlot(n *state.Node) string { return li.control.HighestSlot(n) }

// checkSequencer reports whether the lock that a sequencer identifies is still held with the same
// token. It also returns the highest token that this host knows of for the resource. The error is
// EACCES if the caller would not be allowed to stat(2) s.Path.
func (li *lockInspector) checkSequencer(c *lockd.Call, s sequencer.Sequencer) (held bool, newest uint64, err error) {
	if err := li.host.AwaitLinearizable(c); err != nil {
		return false, 0, err
	}
	n, isHidden := li.permissions.VisibilityOf(c).Resolve(s.Path)
	switch {
	case isHidden:
		return false, 0, syscall.EACCES
	case n == nil:
		return false, 0, nil
	}
	held, err = li.host.ConfirmLock(c, lockd.LockRef{Ino: n.Ino, Mode: s.Mode, Token: s.Token})
	return held, li.summarizeLocks(c, n.Ino).token, err
}

// ioctlCheck reports whether the lock identified by a sequencer is still held.
func (li *lockInspector) ioctlCheck(c *lockd.Call, payload, reply []byte) syscall.Errno {
	q, err := ioc.DecodeCheck(payload)
	if err != nil {
		return syscall.EINVAL
	}
	s, ok := sequencer.Parse(q.Text)
	if !ok {
		return syscall.EINVAL
	}

	held, newest, err := li.checkSequencer(c, s)
	if err != nil {
		return errno(err, treeCall)
	}
	q.Verdict, q.Token = ioc.Passed, newest
	if held {
		q.Verdict = ioc.Stands
	}
	q.Encode(reply)
	return 0
}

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
