package web

import (
	"slices"
	"time"
	"unicode/utf8"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

// A Page is what the status page shows. As JSON it is /status.json, whose field names are promised
// to users.
type Page struct {
	Made     time.Time     `json:"time"`
	Host     string        `json:"host"`
	State    string        `json:"state"`
	NotReady string        `json:"not-ready,omitempty"` // reason; "" if the host is ready
	Warning  string        `json:"warning,omitempty"`   // what is wrong although the host is ready
	Facts    []StatusField `json:"facts"`
	Hosts    []Host        `json:"hosts"`
	Locks    *Locks        `json:"locks"` // nil: the page must not show names of files and processes
	Jobs     *Jobs         `json:"jobs"`  // nil for the same reason

	JobCounts JobCounts `json:"job-counts"`
	Health    Health    `json:"health"`
}

// A Fact is an item in the section about this host.
type StatusField struct {
	Key   string `json:"name"`
	Value string `json:"value"`
}

// A Host is a host of the cluster.
type Host struct {
	Name    string `json:"name"`
	Role    string `json:"role"`
	State   string `json:"state"`
	Address string `json:"address"`
	Version string `json:"version"`
	Session uint64 `json:"session,omitempty"` // 0: none
	// time until the session ends, unless it is renewed
	Lease    float64 `json:"lease-seconds,omitempty"`
	TTL      float64 `json:"ttl-seconds,omitempty"` // the lease right after a renewal
	Zone     string  `json:"zone,omitempty"`
	Fence    string  `json:"fence,omitempty"` // the strongest fence that it grants
	DiskFull bool    `json:"disk-full,omitempty"`
	Reports  uint64  `json:"reports"`        // locks and waits in its reports
	Down     bool    `json:"down,omitempty"` // it is not alive, and that is a problem
}

// Locks are the locks and requests that anyone may see, and whose paths contain the filter.
type Locks struct {
	Filter       string `json:"filter"`
	HeldTotal    int    `json:"held-total"`
	WaitingTotal int    `json:"waiting-total"`
	// the totals are too low: there are more locks than one page reads
	More bool   `json:"more"`
	Held []Lock `json:"held"` // some of them, the oldest
	// some of them: those in deadlocks, then the oldest of each file
	Waiting   []Lock     `json:"waiting"`
	Deadlocks []Deadlock `json:"deadlocks"`

	hasDeadlock bool // a public request is in a deadlock, whether or not it matches the filter
}

// Truncated reports whether the page leaves out locks or requests.
func (l *Locks) Truncated() bool {
	return l.More || l.HeldTotal > len(l.Held) || l.WaitingTotal > len(l.Waiting)
}

// HasTerms reports whether a held lock has an end or a note.
func (l *Locks) HasTerms() bool {
	return slices.ContainsFunc(l.Held, func(l Lock) bool { return !l.Ends.IsZero() || l.Note != "" })
}

// Path is the path of a file, empty if that is not known or not public.
type Path struct {
	Path  string `json:"path,omitempty"`
	Bytes []byte `json:"path-bytes,omitempty"` // see control.NonUTF8
	Text  string `json:"path-text,omitempty"`  // for people: what cannot be printed is escaped
	Cut   bool   `json:"path-cut,omitempty"`   // the path is too long, and "…" replaces its middle
}

// maxPath limits the bytes of a path on the page, which can name a path some two thousand times.
const maxPath = 512

// NewPath returns a path with its other forms. A longer one than maxPath loses its middle.
func NewPath(path string) Path {
	isCut := len(path) > maxPath
	if isCut {
		head, tail := characterStart(path, maxPath/2), characterStart(path, len(path)-maxPath/2+2*utf8.UTFMax)
		path = path[:head] + "…" + path[tail:]
	}
	return Path{Path: path, Bytes: control.NonUTF8(path), Text: output.Printable(path), Cut: isCut}
}

// characterStart returns the index of the first byte of the character at an index.
func characterStart(s string, i int) int {
	for back := 1; back < utf8.UTFMax && !utf8.RuneStart(s[i]); back++ {
		i--
	}
	return i
}

// Process is a process on some host.
type Process struct {
	Name string `json:"process"` // HOST:PID
	Comm string `json:"comm,omitempty"`
	Job  string `json:"job,omitempty"` // the command of lockfs run
	// the process has left the lock, which is now an orphan lock
	Orphan bool `json:"orphan,omitempty"`
	// the orphan lock is kept for a command under --max-outage, which may still be running
	Kept bool `json:"kept,omitempty"`
	// whose hold it is, for people: its user, with the owner if it has one
	Holder string `json:"holder,omitempty"`
}

// Mode is what a process has of a file, or asks for.
type Mode struct {
	Mode  string `json:"mode,omitempty"`
	Range string `json:"range,omitempty"` // bytes of a byte-range lock, as "0-99" or "100-"
}

// Lock is a lock or a request.
type Lock struct {
	Path
	Process
	Mode
	Fence     string        `json:"fence,omitempty"` // kill or reset
	Ends      time.Time     `json:"ends,omitzero"`   // of an orphan lock with a time
	Note      string        `json:"note,omitempty"`
	Since     time.Time     `json:"since"`
	Age       time.Duration `json:"-"`
	BlockedBy []Blocker     `json:"blocked-by,omitempty"`
	// there may be others than BlockedBy
	MoreBlockers bool `json:"more-blockers,omitempty"`
	// processes whose locks the requesting one has too
	Inherits []string `json:"inherits,omitempty"`
	// the request is part of a cycle of requests
	Deadlock bool `json:"deadlock,omitempty"`
}

// A Blocker is a lock, or an earlier request, that blocks a request.
type Blocker struct {
	Path
	Process
	Mode
	Waits    bool `json:"waits,omitempty"`    // it is a request
	Deadlock bool `json:"deadlock,omitempty"` // it continues the cycle
}

// A Deadlock is a deadlock that was broken.
type Deadlock struct {
	Time time.Time     `json:"time"`
	Ago  time.Duration `json:"-"`
	// the one that was ended comes first; the next one has what blocks it
	Waits   []Lock `json:"waits"`
	LeftOut int    `json:"left-out,omitempty"` // further waits of the cycle
}
