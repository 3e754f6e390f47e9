package control

import (
	"strconv"
	"strings"
	"time"
)

// HostVictims are the processes that one host's default fence would terminate if the locks on a
// resource were lost.
type HostVictims struct {
	Host      string   `json:"host"`
	Processes []Victim `json:"processes"` // parents first
	Omitted   int      `json:"omitted,omitempty"`

	Time          time.Time `json:"-"` // on that host's clock; zero if it does not tell
	IsTerminating bool      `json:"-"`
}

// A Victim is one of those processes.
type Victim struct {
	PID    int    `json:"pid"`
	Name   string `json:"comm"`
	IsLost bool   `json:"lost,omitempty"` // it has lost its lock already
}

// FindVictims asks the hosts that hold path, and this one. It returns nothing if the daemon cannot
// tell, and may block for a second.
func FindVictims(path string) (hosts []HostVictims) {
	for line := range strings.Lines(computedAttribute(path, "victims")) {
		kind, fields := ParseWords(line)
		number := func(key string) int {
			n, _ := strconv.Atoi(fields.Get(key)) // 0 if it is missing
			return n
		}
		switch {
		case kind == "host":
			hosts = append(hosts, HostVictims{
				Host: fields.Get("name"), Omitted: number("omitted"), Time: ParseTime(fields.Get("time")), IsTerminating: number("terminating") == 1,
			})
		case kind == "process" && len(hosts) > 0:
			host := &hosts[len(hosts)-1]
			host.Processes = append(host.Processes, Victim{PID: number("pid"), Name: fields.Get("comm"), IsLost: number("lost") == 1})
		}
	}
	return hosts
}
