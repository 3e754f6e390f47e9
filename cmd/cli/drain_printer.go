package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// drainProgressInterval is the least time between two lists of holders.
const drainProgressInterval = 5 * time.Second

// A drainPrinter shows the progress of `lockfs drain`.
type drainPrinter struct {
	out   io.Writer
	host  string
	mount control.Mount

	shownHolders lockd.DrainList
	shownAt      time.Time
}

// printBystanders lists what a restart affects although the drain does not wait for it.
func (p *drainPrinter) printBystanders(report lockd.DrainReport) {
	p.printList("these members stay listed until the daemon stops; take them out of service with lockfs maintenance:", report.Members)
	p.printList("these commands use --max-outage, and survive a restart of the daemon, but not a reboot:", report.Survivors)
}

// printProgress is like printHolders, but does not flood the terminal with short-lived locks.
func (p *drainPrinter) printProgress(holders lockd.DrainList) {
	if time.Since(p.shownAt) >= drainProgressInterval {
		p.printHolders(holders)
	}
}

// printHolders lists the holders, unless they are those of the last list.
func (p *drainPrinter) printHolders(holders lockd.DrainList) {
	isSameEntry := func(a, b lockd.DrainEntry) bool {
		return a.Path == b.Path && a.PID == b.PID && a.IsWaiting == b.IsWaiting
	}
	if holders.Count == p.shownHolders.Count && slices.EqualFunc(holders.Entries, p.shownHolders.Entries, isSameEntry) {
		return
	}
	p.shownHolders = holders
	p.shownAt = time.Now()
	p.printList(p.host+" is draining, and waits for these holders:", holders)

	ancestors := process.Ancestors(uint32(os.Getpid()))
	for _, e := range holders.Entries {
		if slices.Contains(ancestors, e.PID) {
			output.Linef(p.out, "process %d has started this command, so it may be waiting for the drain in turn", e.PID)
			return
		}
	}
}

func (p *drainPrinter) printList(title string, list lockd.DrainList) {
	if list.Count == 0 {
		return
	}
	output.Linef(p.out, "%s", title)
	for _, e := range list.Entries {
		output.Linef(p.out, "  %s %s", p.mount.PathInMount(e.Path), describeDrainEntry(e))
	}
	if more := list.Count - len(list.Entries); more > 0 {
		output.Linef(p.out, "  and %d more", more)
	}
}

// describeDrainEntry returns a phrase such as "is held EX by process 12 (backup) for 3m".
func describeDrainEntry(e lockd.DrainEntry) string {
	who := "a process in another PID namespace"
	if e.PID != 0 {
		comm, job := state.SplitProcessName(e.Name)
		who = fmt.Sprintf("process %d (%s)", e.PID, cmp.Or(job, comm, "exited"))
	}

	switch {
	case e.Mode == queue.None:
		return "is registered by " + who
	case e.IsWaiting:
		return fmt.Sprintf("is wanted %v by %s", e.Mode, who)
	case e.IsRange:
		return "has a byte range that is held by " + who
	}
	return fmt.Sprintf("is held %v by %s for %s", e.Mode, who, control.Age(time.Now(), e.Since))
}
