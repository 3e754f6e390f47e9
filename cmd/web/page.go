package web

import (
	"slices"
	"time"
	"unicode/utf8"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

// A Page is the contents of the status page. It is also served as /status.json, whose field names
// are a public interface.
type Page struct {
	Made     time.Time `json:"time"`
	Host     string    `json:"host"`
	State    string    `json:"state"`
	NotReady string    `json:"not-ready,omitempty"` // why the host is not ready; "" if it is
	Warning  string    `json:"warning,omitempty"`   // a problem that does not affect readiness
	// IsOutdated means that this host has no session, so it cannot tell what is going on. Locks,
	// Jobs and Services are then nil, and the counts are what it knew last.
	IsOutdated bool `json:"outdated,omitempty"`

	Facts    []StatusField `json:"facts"`
	Hosts    []Host        `json:"hosts"`
	Locks    *Locks        `json:"locks"`    // nil if file and process names must not be shown
	Jobs     *Jobs         `json:"jobs"`     // nil in the same case
	Services *Services     `json:"services"` // nil in the same case

	LockCounts    LockCounts    `json:"lock-counts"`
	JobCounts     JobCounts     `json:"job-counts"`
	ServiceCounts ServiceCounts `json:"service-counts"`
	Health        Health        `json:"health"`
}

// A StatusField is one name and value in the page's "This host" section.
type StatusField struct {
	Key   string `json:"name"`
	Value string `json:"value"`
}

// A Host is one row of the status page's table of hosts.
type Host struct {
	Name    string `json:"name"`
	Role    string `json:"role"`
	State   string `json:"state"`
	Address string `json:"address"`
	Version string `json:"version"`
	Session uint64 `json:"session,omitempty"` // 0 if it has no session
	// Lease is the number of seconds left on the host's lease, unless it is renewed. For other
	// hosts, it is only an estimate, and may be too high.
	Lease    float64 `json:"lease-seconds,omitempty"`
	TTL      float64 `json:"ttl-seconds,omitempty"` // the lease right after a renewal
	Zone     string  `json:"zone,omitempty"`
	Fence    string  `json:"fence,omitempty"` // the strongest fence that it grants
	DiskFull bool    `json:"disk-full,omitempty"`
	Reports  uint64  `json:"reports"`        // number of locks and waits that it has reported
	Down     bool    `json:"down,omitempty"` // not alive, and that is a problem; see SetDown
}

// Locks is the part of the status page that lists held locks and waiting requests. It includes only
// those that every user may see and that match Filter.
type Locks struct {
	Filter       string `json:"filter"`
	HeldTotal    int    `json:"held-total"`
	WaitingTotal int    `json:"waiting-total"`
	// HiddenWaiting counts the requests for files that not every user may see. Like JobCounts, it
	// must not depend on the filter.
	HiddenWaiting int `json:"hidden-waiting"`
	// More is true if the scan stopped at its limit before it had read every lock. The totals are
	// then incomplete.
	More bool   `json:"more"`
	Held []Lock `json:"held"` // the oldest, up to pageRows
	// Waiting lists at most pageRows waiting requests. Those in deadlocks come first, followed by
	// the oldest few requests for each file, and then the rest.
	Waiting   []Lock     `json:"waiting"`
	Deadlocks []Deadlock `json:"deadlocks"`

	hasDeadlock bool // a public request is in a deadlock, whether or not it matches the filter
}

// Truncated reports whether the page leaves out locks or requests.
func (l *Locks) Truncated() bool {
	return l.More || l.HeldTotal > len(l.Held) || l.WaitingTotal > len(l.Waiting)
}

// HasTerms reports whether any held lock has hold options ("terms") to show: an expiry time or a
// note.
func (l *Locks) HasTerms() bool {
	return slices.ContainsFunc(l.Held, func(l Lock) bool { return !l.Ends.IsZero() || l.Note != "" })
}

// Path is a file's path on the status page, in both raw and printable form. The page does not know
// who is viewing it, so a Path is empty unless every user has permission to see it. It is also
// empty if the path is unknown.
type Path struct {
	Path  string `json:"path,omitempty"`
	Bytes []byte `json:"path-bytes,omitempty"` // see control.NonUTF8
	Text  string `json:"path-text,omitempty"`  // for display, with unprintable characters escaped
	Cut   bool   `json:"path-cut,omitempty"`   // the path is too long, and "…" replaces its middle
}

// maxPath limits the length of each path on the status page, in bytes. The limit matters because
// one page can contain about two thousand paths.
const maxPath = 512

// NewPath builds a Path. If path is longer than maxPath, its middle is replaced with an ellipsis.
func NewPath(path string) Path {
	isCut := len(path) > maxPath
	if isCut {
		head, tail := characterStart(path, maxPath/2), characterStart(path, len(path)-maxPath/2+2*utf8.UTFMax)
		path = path[:head] + "…" + path[tail:]
	}
	return Path{Path: path, Bytes: control.NonUTF8(path), Text: output.Printable(path), Cut: isCut}
}

// characterStart returns the index of the first byte of the UTF-8 character that contains s[i].
func characterStart(s string, i int) int {
	for back := 1; back < utf8.UTFMax && !utf8.RuneStart(s[i]); back++ {
		i--
	}
	return i
}

// Process identifies a lock's holder or requester, on any host.
type Process struct {
	Name string `json:"process"` // HOST:PID
	Comm string `json:"comm,omitempty"`
	Job  string `json:"job,omitempty"` // the command of lockfs run
	// Orphan is true if the lock has outlived the process that took it.
	Orphan bool `json:"orphan,omitempty"`
	// Kept is true if the orphan lock is reserved for a command that was started with --max-outage.
	// That command may still be running.
	Kept bool `json:"kept,omitempty"`
	// Holder names the user who created a hold, for display. If the hold was given an owner tag,
	// Holder includes the tag too.
	Holder string `json:"holder,omitempty"`
}

// Mode is the mode of a lock or request, and its byte range if it has one.
type Mode struct {
	Mode  string `json:"mode,omitempty"`
	Range string `json:"range,omitempty"` // bytes of a byte-range lock, as "0-99" or "100-"
}

// Lock is a held lock or a waiting request.
type Lock struct {
	Path
	Process
	Mode
	Fence     string        `json:"fence,omitempty"` // kill or reset
	Ends      time.Time     `json:"ends,omitzero"`   // when an orphan lock expires, if it does
	Note      string        `json:"note,omitempty"`
	Since     time.Time     `json:"since"`
	Age       time.Duration `json:"-"`
	BlockedBy []Blocker     `json:"blocked-by,omitempty"`
	// MoreBlockers means that BlockedBy may be incomplete.
	MoreBlockers bool `json:"more-blockers,omitempty"`
	// Inherits lists the processes whose locks the requester has inherited.
	Inherits []string `json:"inherits,omitempty"`
	// Deadlock means that the request is part of a wait cycle.
	Deadlock bool `json:"deadlock,omitempty"`
}

// A Blocker is a lock, or an earlier request, that blocks a request.
type Blocker struct {
	Path
	Process
	Mode
	Note     string `json:"note,omitempty"`
	Waits    bool   `json:"waits,omitempty"`    // a waiting request rather than a held lock
	Deadlock bool   `json:"deadlock,omitempty"` // the next link in the wait cycle
}

// A Deadlock is a past deadlock that the cluster has broken.
type Deadlock struct {
	Time time.Time     `json:"time"`
	Ago  time.Duration `json:"-"`
	// Waits lists the requests in the cycle, starting with the one that was refused. Each request
	// is blocked by the process that made the next one.
	Waits   []Lock `json:"waits"`
	LeftOut int    `json:"left-out,omitempty"` // number of waits omitted from the cycle
}
