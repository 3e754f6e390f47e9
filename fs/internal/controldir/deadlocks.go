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

// deadlocksFile is .lockfs/deadlocks, which lists recently detected deadlocks, oldest first.
//
// Each one starts with a `deadlock` line that names the victim, followed by one line per waiter in
// the cycle, starting with the victim. A waiter's line says what blocks it and which process owns
// that blocker; the next line describes that process. Readers see only deadlocks in which they
// may see every resource.
type deadlocksFile struct{ publicFile }

// causeNames maps each cause to its value in the `held-up-by` field.
var causeNames = map[state.Cause]string{state.CauseLock: "lock", state.CauseWait: "request", state.CauseRange: "range"}

func (deadlocksFile) open(f *FS, c *lockd.Call, _ uint32) (virtualfile.File, syscall.Errno) {
	var text []byte
	v := f.host.View()
	reader := f.options.Permissions.VisibilityOf(c)
	for _, cycle := range v.Deadlocks() {
		if !reader.CanSeeDeadlock(cycle) {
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

// waitLine formats the line for one waiter in a deadlock.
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
