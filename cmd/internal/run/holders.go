package run

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

// These functions print to standard error what a request waits for.

// reportHolders prints the text of describe to standard error until stop is called: first after a
// second, then at intervals that double up to a minute. It leaves out empty texts and those that
// have not changed.
func (o *options) reportHolders(path string, describe func() string) (stop func()) {
	if o.quiet || o.waitFlags.NoWait {
		return func() {}
	}
	timeLeft := regexp.MustCompile(`for another \w+`) // its change alone is no news
	done := make(chan struct{})
	go func() {
		last := ""
		for pause := time.Second; ; pause = min(2*pause, time.Minute) {
			select {
			case <-done:
				return
			case <-time.After(pause):
			}
			text := describe()
			if news := timeLeft.ReplaceAllString(text, ""); news != last && text != "" {
				output.Linef(os.Stderr, "lockfs: %s %s: waiting for %s", o.commandName, path, text)
				last = news
			}
		}
	}()
	return func() { close(done) }
}

// describeBlockers names the processes that block this process's request for path: holders of locks
// on the resource, above it or below it, and earlier requests. In a container the daemon may know
// this process by another ID, so that its request is not found. Then describeBlockers names all
// holders of the resource. It returns "" if the request has just been granted.
func describeBlockers(path string) string {
	m, rel, err := control.Locate("run", path)
	if err != nil {
		return "holders unknown"
	}
	if fault := m.DescribeLostContact(); fault != "" {
		return "but " + fault
	}
	if obstacle := m.DescribeBlocker(path, false); obstacle != "" {
		return "since " + obstacle
	}
	if !hasManyWaiters(m) {
		if l, ok := m.RequestOf(rel, os.Getpid()); ok && len(l.BlockedBy()) > 0 {
			return "blocked by " + output.Printable(listHolders(l.BlockedBy())) + l.DescribeCycle() + adviseOnOrphan(m, rel, path, l.BlockedBy())
		}
	}
	if locks, err := m.HeldAt(rel); err == nil && len(locks) > 0 {
		var names []string
		for _, l := range locks {
			if l.PID == os.Getpid() && isOwnHost(m, l.Host) {
				return ""
			}
			names = append(names, describeHolder(l))
		}
		return "held by " + listHolders(names) + adviseOnOrphan(m, rel, path, nil)
	}
	return "behind earlier requests"
}

// maxListedWaiters limits the listing by which run finds its own request. With more waiting
// requests on this host, run does not list them. If each of many waiting processes listed all the
// others, they would keep the daemon busy.
const maxListedWaiters = 100

func hasManyWaiters(m control.Mount) bool {
	status, _ := m.Status("run") // without it there is no number
	waiting, _ := strconv.Atoi(status.Get("waiting"))
	return waiting > maxListedWaiters
}

func isOwnHost(m control.Mount, host string) bool {
	status, _ := m.Status("run") // without it there is no name
	return status.Get("host") == host
}

// adviseOnOrphan returns a sentence to append if a resource has an orphan lock, for which a request
// may wait for ever.
func adviseOnOrphan(m control.Mount, rel, path string, blockers []string) string {
	if _, l, ok := findHoldAround(path, blockers); ok {
		return "; " + describeHold(l)
	}
	locks, _ := m.HeldAt(rel) // without them there is no advice
	for _, l := range locks {
		if l.IsOrphan() {
			return "; " + l.HolderName() + " left an orphan lock, which remains until lockfs run --adopt or lockfs revoke"
		}
	}
	return ""
}

// describeSlotHolders names the holders of a directory's slots.
func describeSlotHolders(dir string) string {
	m, rel, err := control.Locate("run", dir)
	if err != nil {
		return "holders unknown"
	}
	if fault := m.DescribeLostContact(); fault != "" {
		return "but " + fault
	}
	locks, err := m.Held(rel)
	if err != nil {
		return err.Error()
	}
	var names []string
	for _, l := range locks {
		slot, below := strings.CutPrefix(l.Path, strings.TrimSuffix("/"+rel, "/")+"/")
		if n, err := strconv.Atoi(slot); below && err == nil && n > 0 {
			if text := l.DescribeHold(time.Now()); text != "" {
				names = append(names, slot+" "+text)
				continue
			}
			verb := "held"
			if l.IsOrphan() {
				verb = "left"
			}
			names = append(names, fmt.Sprintf("%s %s by %s", slot, verb, describeHolder(l)))
		}
	}
	return listHolders(names)
}

// describeHolder returns the host, PID and program of a lock's process.
func describeHolder(l control.Lock) string {
	comm := cmp.Or(l.Fields.Get("job"), l.Fields.Get("comm"), l.Fields.Get("command"))
	return strings.TrimSpace(l.HolderName() + " " + output.Printable(comm))
}

// listHolders joins the names of up to five holders.
func listHolders(names []string) string {
	if len(names) > 5 {
		names = append(names[:5], fmt.Sprintf("and %d more", len(names)-5))
	}
	if len(names) == 0 {
		return "behind earlier requests"
	}
	return strings.Join(names, ", ")
}

// describeNoContact returns Mount.NoContact for a path, or for an inherited descriptor as exit.FD names it.
func describeNoContact(path string) string {
	return queryMount(path, func(m control.Mount, _ string) string { return m.DescribeLostContact() })
}

// explainRefusal says why a lock was not granted, or returns "" if that is due to a holder.
func explainRefusal(path string, isUnanswered bool) string {
	limit := mountQueryTimeout
	if isUnanswered {
		limit += 2 * tryLockTimeout // the daemon gives the holder's host a second to answer
	}
	return queryMountWithin(limit, path, func(m control.Mount, path string) string {
		if fault := m.DescribeLostContact(); fault != "" {
			return fault
		}
		return m.DescribeBlocker(path, isUnanswered)
	})
}

// mountQueryTimeout limits askMount. Its lookups wait while the cluster is asked for a new name.
const mountQueryTimeout = 500 * time.Millisecond

// queryMount returns what ask says of a name as noContact takes it.
func queryMount(path string, ask func(m control.Mount, path string) string) string {
	return queryMountWithin(mountQueryTimeout, path, ask)
}

func queryMountWithin(limit time.Duration, path string, ask func(m control.Mount, path string) string) string {
	if fd, is := strings.CutPrefix(path, "FD "); is {
		path, _ = os.Readlink("/proc/self/fd/" + fd) // "" if it is closed
	}
	text, err := callWithTimeout(limit, func() (string, error) {
		if m, _, err := control.Locate("run", path); path != "" && err == nil {
			return ask(m, path), nil
		}
		return "", nil
	})
	if err != nil {
		return control.NoResponseReason
	}
	return text
}
