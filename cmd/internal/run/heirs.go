package run

import (
	"fmt"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

// maxNamedHeirs is how many processes reportHeirs names.
const maxNamedHeirs = 5

// reportHeirs names the processes that keep the lock although the command has exited. A deploy script
// can start a server without knowing that it inherits the lock, and that an outage will kill it.
func (o *options) reportHeirs(h acquiredLock, command string) {
	if !o.supervised.LeavesHeirs || h.isJoined || o.quiet { // the owner of a joined lock reports them
		return
	}
	if !o.byteRange.isWanted {
		if info, err := ioc.InfoOf(h.fd); err != nil || !hasLock(info) || queue.Mode(info.Mode) == queue.NL {
			return // it has been released or lost
		}
	}
	heirs := o.supervised.FindHeirs()
	if len(heirs) == 0 {
		return
	}

	var names []string
	for _, heir := range heirs[:min(len(heirs), maxNamedHeirs)] {
		names = append(names, heir.String())
	}
	list := strings.Join(names, ", ")
	if len(heirs) > maxNamedHeirs {
		list += fmt.Sprintf(" and %d more", len(heirs)-maxNamedHeirs)
	}

	consequence := "they are terminated if it is lost, as in an outage or a restart of the daemon"
	if o.onLoss == 0 || o.isPersistent() {
		consequence = "it stays locked while they run"
	} else if control.FenceRefusal(h.path) != "" {
		consequence = "the daemon cannot stop them, so if it is lost, they keep running next to the next holder"
	}
	output.Linef(supervise.Stderr, "lockfs: run %s: %s has exited, but these processes keep the lock: %s; %s; pass -o so that they do not inherit it",
		h.path, command, list, consequence)
}
