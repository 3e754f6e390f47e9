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

// This file tells the user, on standard error, what a request is waiting for.

// reportHolders periodically gets a message from the callback and prints it to standard error,
// until the returned function is called. It prints first after one second, and then at intervals
// that double up to a minute. It skips empty and unchanged messages.
func (o *options) reportHolders(path string, describe func() string) (stop func()) {
	if o.quiet || o.waitFlags.NoWait {
		return func() {}
	}
	timeLeft := regexp.MustCompile(`for another \w+`) // a countdown does not count as a change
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

// describeBlockers describes what blocks this process's request for path: earlier requests, and the
// holders of locks on, above or below the resource. It returns "" if the request has just been
// granted.
//
// It looks up the request by PID in .lockfs/waiting. The lookup can fail in a container, where the
// daemon knows this process by a different PID. The description then names all holders of the
// resource instead.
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

// maxListedWaiters protects the daemon when many requests are waiting on this host. Above this
// number, `lockfs run` does not look up its own request in .lockfs/waiting. Each lookup lists every
// waiter, so the total work would be quadratic.
const maxListedWaiters = 100

func hasManyWaiters(m control.Mount) bool {
	status, _ := m.Status("run") // on error, assume that there are few
	waiting, _ := strconv.Atoi(status.Get("waiting"))
	return waiting > maxListedWaiters
}

func isOwnHost(m control.Mount, host string) bool {
	status, _ := m.Status("run") // on error, no host matches
	return status.Get("host") == host
}

// adviseOnOrphan returns a suffix for a message about a blocked request. The suffix warns that the
// resource has an orphan lock, which could block the request forever. It is "" if there is no
// orphan lock.
func adviseOnOrphan(m control.Mount, rel, path string, blockers []string) string {
	if _, l, ok := findHoldAround(path, blockers); ok {
		return "; " + describeHold(l)
	}
	locks, _ := m.HeldAt(rel) // on error, give no advice
	for _, l := range locks {
		if l.IsOrphan() {
			return "; " + l.HolderName() + " left an orphan lock, which remains until lockfs run --adopt or lockfs revoke"
		}
	}
	return ""
}

// describeSlotHolders lists the holders of a directory's slots.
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

// describeNoContact returns a message if the daemon that serves path has lost contact with its
// cluster, and "" otherwise. The path may also be a descriptor's name, as formatted by exit.FD.
func describeNoContact(path string) string {
	return queryMount(path, func(m control.Mount, _ string) string { return m.DescribeLostContact() })
}

// explainRefusal explains why a lock was not granted. It returns "" if the only reason is that
// someone else holds it.
//
// Even a try-lock can time out, for example if the holder's host has failed. In that case the
// caller sets hasTimedOut, and explainRefusal also checks whether that host is responding.
func explainRefusal(path string, hasTimedOut bool) string {
	if !hasTimedOut {
		if fault := describeNoContact(path); fault != "" {
			return fault
		}
	}
	limit := mountQueryTimeout + 2*tryLockTimeout // the daemon gives the holder's host a second to respond
	return queryMountWithin(limit, path, func(m control.Mount, path string) string {
		if fault := m.DescribeLostContact(); fault != "" {
			return fault
		}
		return m.DescribeBlocker(path, hasTimedOut)
	})
}

// mountQueryTimeout is the timeout of queryMount. Its path lookups can block, because resolving an
// uncached name involves the cluster.
const mountQueryTimeout = 500 * time.Millisecond

// queryMount finds the mount that contains path, passes it to the callback, and returns the
// callback's result. The path may also be a descriptor name as formatted by exit.FD. queryMount
// returns "" if there is no such mount, and control.NoResponseReason if it takes longer than
// mountQueryTimeout.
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
