package controldir

import (
	"strconv"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
)

// deadlocksFile is .lockfs/deadlocks: the last deadlocks that were found, the newest last.
//
// Each begins with a line `deadlock`, which names the victim. A line for each wait of the cycle
// follows, the victim's first. It says what the wait is blocked by and the process that has that,
// which is the process of the next line. A reader sees the deadlocks of which it could stat(2)
// every resource.
type deadlocksFile struct{ publicFile }

// causeNames are the values of blocked waits' `held-up-by`.
var causeNames = map[state.Cause]string{state.CauseLock: "lock", state.CauseWait: "request", state.CauseRange: "range"}

func (deadlocksFile) open(f *FS, c *lockd.Call, _ uint32) (virtualfile.File, syscall.Errno) {
	var text []byte
	v := f.host.View()
	reader := f.options.Permissions.VisibilityOf(c)
	for _, cycle := range v.Deadlocks() {
		if !reader.CanStatAll(cycle) {
			continue
		}
		victim := cycle.Members[0]
		w := keyValueWords("deadlock")
		w.add("time", formatTime(time.Unix(0, cycle.Time)))
		w.add("victim", notice.ProcessIdentity{Host: victim.Host, PID: victim.Wait.Tgid}.String())
		addProcessName(w.add, "", victim.Wait.Comm)
		w.add("path", v.Path(victim.Wait.Ino))
		w.add("waits", strconv.Itoa(len(cycle.Members)+cycle.OmittedCount))
		text = append(append(text, w...), '\n')
		for _, p := range cycle.Members {
			text = append(append(text, waitLine(v, p)...), '\n')
		}
	}
	return &virtualfile.Text{Bytes: text}, 0
}

// waitLine describes one wait of a deadlock.
func waitLine(v *state.View, p state.DeadlockMember) keyValueWords {
	w := keyValueWords("wait")
	w.add("by", notice.ProcessIdentity{Host: p.Host, PID: p.Wait.Tgid}.String())
	addProcessName(w.add, "", p.Wait.Comm)
	w.add("uid", strconv.FormatUint(uint64(p.Wait.UID), 10))
	w.add("wanted", p.Wait.Mode.String())
	w.add("path", v.Path(p.Wait.Ino))
	w.add("since", formatTime(time.Unix(0, p.Wait.Since)))
	w.add("held-up-by", causeNames[p.Cause])
	w.add("of", notice.ProcessIdentity{Host: p.BlockerHost, PID: p.Blocker.Tgid}.String())
	addProcessName(w.add, "of-", p.Blocker.Comm)
	w.add("of-mode", modeName(p.Blocker.Mode))
	w.add("of-path", v.Path(p.Blocker.Ino))
	return w
}
