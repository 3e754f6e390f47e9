package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd/queue"
)

func whyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "why PATH",
		Short: "show who holds a lock and what is blocking its waiters",
		Long: `why shows who holds the lock on PATH, which requests are waiting for it, and what blocks each one: a
lock on PATH itself, on a directory above it or, for a directory, on a file below it. If a blocking
process is itself waiting, why follows the chain to its end. A host that is partitioned from its
cluster cannot tell whether PATH is free. For a persistent slot, why shows the host that it belongs
to, and tells you if that host is no longer in the cluster.

why also shows what a holder is waiting for, on any host. That includes the command of lockfs run or
flock(1), and its children. On the holder's own host, why tells you if the holder or one of its
descendants is stopped, as by Ctrl-Z, SIGSTOP or a debugger. On any host, it names the processes
that would be terminated if the lock on PATH were lost; see lockfs help fencing.

A chain leaves out requests that are unlikely to keep a process from releasing its lock, such as a
standby's campaign: those that it made before it got the lock and, for a process on this host, those
of its other tasks. A revoked lock is shown as lost while its holder is given time to stop. Other
hosts than the holder's can tell that only for a PW or EX lock on the file PATH.`,
		Example: `  lockfs why /locks/db/orders`,
		Args:    argumentCount(1, 1, "PATH"),
		Annotations: exitCodes("0   PATH, or a directory above it, is held or requested", "1   PATH is free", "65  no permission to see the locks on PATH",
			"66  PATH cannot be opened", "69  PATH is not in a lockfs mount, or its daemon is not running",
			"74  this host cannot reach its cluster, so the answer may be out of date"),
	}
	asJSON := jsonFlag(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		about, err := findResource("why", args[0])
		if err != nil {
			return explainDenial(err)
		}
		r, err := findBlockers(about)
		if err != nil {
			return explainDenial(about.mount.LookupError("why", args[0], about.path, err))
		}

		if len(r.Waiting) > 0 && r.staleReason == "" {
			r.SilentHost = control.FindSilentHost(r.mount.PathInMount(strings.TrimPrefix(r.Path, "/")))
		}
		if r.staleReason == "" && r.SilentHost == "" {
			for i := range r.Held {
				r.mount.ProbeLoss(&r.Held[i])
			}
			r.Victims = slices.DeleteFunc(about.findVictims(), func(h control.HostVictims) bool { return len(h.Processes) == 0 })
		}

		isFree := r.isFree()
		switch {
		case *asJSON:
			holders := r.listHolders().locks
			r.HolderWaits = r.findHolderWaits(holders)
			r.StoppedHolders = r.findStoppedHolders(holders)
			err = output.JSON(cmd.OutOrStdout(), r)
		case !isFree || r.staleReason == "":
			err = r.print(cmd.OutOrStdout(), time.Now())
		}

		switch {
		case err != nil:
			return err
		case isFree && r.staleReason != "":
			return &exit.Error{Op: "why", Path: args[0], What: "no lock is known, but " + r.staleReason, Code: exit.Lost}
		case isFree:
			return exit.Status(exit.Busy)
		}
		return failIfStale(cmd, r.staleReason, "locks")
	}
	return cmd
}

// A lockReport lists everything that can block a request for one resource. It is also the output of
// `lockfs why --json`.
type lockReport struct {
	Path     string         `json:"path"`
	Bytes    []byte         `json:"path-bytes,omitempty"` // see control.NonUTF8
	Held     []control.Lock `json:"held"`
	Waiting  []control.Lock `json:"waiting"`
	Above    []control.Lock `json:"above"` // locks on the resource's ancestors
	Below    []control.Lock `json:"below"` // locks inside the resource, if it is a directory
	Obstacle string         `json:"obstacle,omitempty"`
	// WaitingAbove has the requests for the resource's ancestors that a new request would wait for.
	WaitingAbove []control.Lock `json:"waiting-above,omitempty"`
	// SilentHost does not respond, and holds up the queue until its session expires.
	SilentHost string `json:"silent-host,omitempty"`
	// HolderWaits has the other requests of the holders and their commands. It and StoppedHolders
	// are set only for --json; the text also covers the holders that its chains lead to.
	HolderWaits    []control.Lock  `json:"holder-waits,omitempty"`
	StoppedHolders []stoppedHolder `json:"stopped-holders,omitempty"`
	// Victims would be terminated if the resource's own locks were lost.
	Victims []control.HostVictims `json:"victims,omitempty"`

	mount       control.Mount
	waits       waitIndex // every waiting request in the tree
	staleReason string    // why the report may be stale; empty if it is current
}

func (r lockReport) isFree() bool {
	return len(r.Held)+len(r.Waiting)+len(r.Above)+len(r.Below)+len(r.WaitingAbove) == 0
}

func (r lockReport) listHolders() (holders holderList) {
	holders.add(slices.Concat(r.Held, r.Above, r.Below))
	return holders
}

// findBlockers builds a resource's report from the held locks and waiting requests that affect it.
func findBlockers(about resource) (r lockReport, err error) {
	m, rel := about.mount, about.path
	r = lockReport{Path: "/" + rel, Bytes: control.NonUTF8("/" + rel), staleReason: m.DescribeStaleView(), Above: []control.Lock{}, Below: []control.Lock{}}
	r.mount, r.Obstacle = m, m.DescribeBlocker(m.PathInMount(rel), false)

	if about.isDir {
		r.Below, err = m.Held(rel)
		if err != nil {
			return r, err
		}
		// Remove the directory's own locks from r.Below. If the directory is named .lock, the
		// listing also contains its parent's locks, so remove those too.
		r.Below = slices.DeleteFunc(r.Below, func(l control.Lock) bool {
			path := l.Fields.Get("path")
			return path == r.Path || path == filepath.Dir(r.Path)
		})
	}

	r.Held, err = about.holders()
	if err != nil {
		return r, err
	}
	r.Waiting, err = m.WaitingAt(about.listing())
	if err != nil {
		return r, err
	}
	r.Waiting = about.ownLocks(r.Waiting)
	allWaiting, err := m.Waiting("")
	if err != nil && !errors.Is(err, os.ErrPermission) { // the user need not be able to list the root
		return r, err
	}
	r.waits = newWaitIndex(allWaiting)
	// A member is not in a directory's way, but a request that waits for its file is.
	r.Below = slices.DeleteFunc(r.Below, func(l control.Lock) bool { return l.IsMember() && len(r.waits.byPath[l.Path]) == 0 })
	for _, l := range allWaiting {
		if isAbove(resourcePath(l), r.Path) && !queue.Compatible(l.Mode, queue.EX.Intent()) {
			r.WaitingAbove = append(r.WaitingAbove, l)
		}
	}

	for up := rel; up != ""; {
		up = strings.TrimPrefix(filepath.Dir("/"+up), "/")
		above, err := resource{mount: m, path: up, isDir: true}.holders()
		if err != nil {
			return r, err
		}
		r.Above = append(r.Above, above...)
	}

	if r.isFree() && r.staleReason == "" {
		r.Obstacle = m.ProbeBlocker(m.PathInMount(rel))
	}
	return r, nil
}

func (r lockReport) print(w io.Writer, now time.Time) error {
	b := bufio.NewWriter(w)
	path := output.Printable(r.Path)
	for _, l := range r.Held {
		fmt.Fprintf(b, "%s %s\n", path, r.describeHeld(now, l))
	}

	chains := newChainPrinter(b, now, r)
	for _, l := range r.Waiting {
		fmt.Fprintf(b, "%s waits for %s on %s%s\n", describeHolder(l), l.ModeText(), path, heldSince(now, l))
		chains.printLockDelay(l)
		chains.printBlockers(l)
	}
	for _, l := range r.WaitingAbove {
		chains.printRequestAbove(l)
	}

	for _, l := range r.Above {
		fmt.Fprintf(b, "%s above it %s\n", output.Printable(l.Path), r.describeHeld(now, l))
	}
	for _, l := range r.Below {
		fmt.Fprintf(b, "%s below it %s\n", output.Printable(l.Path), r.describeHeld(now, l))
	}

	chains.printHolderWaits()
	for _, holder := range r.findStoppedHolders(chains.inTheWay.locks) {
		holder.print(b)
	}
	printVictims(b, r.Victims)

	if r.SilentHost != "" {
		fmt.Fprintf(b, "the host %s does not answer; requests behind it wait until its session expires\n", output.Printable(r.SilentHost))
	}
	if r.isFree() && r.Obstacle != "" {
		fmt.Fprintf(b, "%s is held by no process, but %s\n", path, r.Obstacle)
	} else if r.isFree() {
		fmt.Fprintf(b, "%s is free\n", path)
	}
	return b.Flush()
}

// describeHolder names the process that holds or requests a lock, along with its user, its command
// and any wait cycle that it is part of.
func describeHolder(l control.Lock) string {
	who := l.HolderName() + " (" + l.DescribeUser()
	if c := l.Command(); c != "-" {
		who += ", " + c
	}
	return who + l.DescribeCycle() + ")"
}

// describeHeld describes a held lock in a phrase such as "is held EX by ...". The caller prints the
// lock's path in front of it.
func (r lockReport) describeHeld(now time.Time, l control.Lock) string {
	if text := l.DescribeHold(now); text != "" {
		return text
	}
	if l.IsOrphan() && r.mount.IsSlot(l.Path) {
		host := output.Printable(l.Host)
		if _, err := os.Stat(r.mount.ControlPath("hosts/" + l.Host)); errors.Is(err, os.ErrNotExist) {
			return fmt.Sprintf("is the slot of %s, which is no longer a host of the cluster; lockfs leave %[1]s frees it", host)
		}
		return fmt.Sprintf("is the slot of %s, left by %s %s ago; that host can adopt it", host, describeHolder(l), control.Age(now, l.Since))
	}
	if l.IsOrphan() {
		return fmt.Sprintf("has an orphan lock %s, left by %s %s ago; adopt or revoke it", l.ModeText(), describeHolder(l), control.Age(now, l.Since))
	}
	if l.IsMember() {
		return fmt.Sprintf("is held %s by %s%s, as a member of a service", l.ModeText(), describeHolder(l), heldSince(now, l))
	}
	if l.IsLost() {
		return fmt.Sprintf("was held %s by %s, which has lost it; the next holder waits while that process is given time to stop",
			l.ModeText(), describeHolder(l))
	}
	return fmt.Sprintf("is held %s by %s%s%s", l.ModeText(), describeHolder(l), heldSince(now, l), l.NoteSuffix())
}

func heldSince(now time.Time, l control.Lock) string {
	if l.Since.IsZero() {
		return ""
	}
	return " for " + control.Age(now, l.Since)
}
