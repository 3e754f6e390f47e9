package control

import (
	"fmt"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/notice"
)

// IsLost reports whether the holder has lost the lock, which is kept only until it has stopped. The
// listings say that only on the holder's host; see [Mount.ProbeLoss].
func (l Lock) IsLost() bool { return l.Fields.Get("lost") != "" }

// ProbeLoss marks l as lost if its host denies having it, as for `lockfs check`. A lock that was
// released a moment ago can look the same.
//
// That question cannot be interrupted, and would delay the caller during an outage. It is therefore
// put only to a host that responds, and only if the value is invalid, as after a writer's revocation.
func (m Mount) ProbeLoss(l *Lock) {
	if l.IsLost() || l.IsOrphan() || l.Range != "" || !l.Mode.Writes() {
		return
	}
	if status, err := m.Status("why"); err != nil || status.Get("host") == l.Host {
		return
	}
	path := m.PathInMount(l.Path)
	if computedAttribute(path, "valid") != "0" || m.ProbeBlocker(path) != "" {
		return
	}

	fd, err := unix.Open(m.ControlPath("status"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	sequencer := fmt.Sprintf("lockfs1:%v:%s:%s", l.Mode, l.Fields.Get("token"), notice.AppendEscaped(nil, l.Path))
	answer, err := ioc.CheckSequencer(fd, sequencer)
	// A busy key is invalid from the start, and often has its next holder by the time we ask.
	token, _ := strconv.ParseUint(l.Fields.Get("token"), 10, 64)
	hasSuccessor := answer.Token > token
	if err == nil && answer.Verdict != ioc.Stands && !hasSuccessor {
		l.Fields = append(l.Fields, Field{"lost", "1"})
	}
}
