// This file asks the hosts whom their default fence would terminate.

package lockd

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/holders"
)

type (
	// Victims are the processes that one host would terminate if the locks on a resource were lost.
	Victims = holders.Victims
	// A Victim is one of them.
	Victim = holders.Victim
)

// HostVictims is one host's answer to FindVictims.
type HostVictims struct {
	Host string
	Victims
	Err error // it does not respond, or its version cannot tell
}

// victimsTimeout is how long to wait for another host's search.
const victimsTimeout = time.Second

// LocalVictims searches this host's processes. It blocks.
func (h *Host) LocalVictims(ino uint64) Victims {
	began := time.Now() // the clock of the history
	victims := h.holders.FindVictims(ino)
	victims.Time = began
	return victims
}

// FindVictims asks each host that holds a resource, and this one, which may know of a lost lock. The
// answers are sorted by host.
func (h *Host) FindVictims(c *Call, ino uint64) []HostVictims {
	c.ParkOnce()
	h.AskForHolders(c, ino)
	hosts := []string{h.cfg.Name}
	for _, l := range h.NewLister().Locks(ino) {
		if !l.IsOrphan() && !l.IsMember() {
			hosts = append(hosts, l.Host)
		}
	}
	slices.Sort(hosts)
	hosts = slices.Compact(hosts)

	ctx, cancel := context.WithTimeout(context.Background(), victimsTimeout)
	defer cancel()
	answers := make([]HostVictims, len(hosts))
	var asking sync.WaitGroup
	for i, host := range hosts {
		a := &answers[i]
		a.Host = host
		asking.Go(func() {
			if host == h.cfg.Name {
				a.Victims = h.LocalVictims(ino)
			} else {
				a.Victims, a.Err = h.cfg.Log.FindVictims(ctx, host, ino)
			}
		})
	}
	asking.Wait()
	return answers
}
