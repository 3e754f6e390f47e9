package control

import (
	"cmp"
	"os/user"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/output"
)

// Locks as text for people: the columns of `lockfs ls` and `lockfs top`.

// State returns "held" or "waiting".
func (l Lock) State() string {
	if l.IsWaiting() {
		return "waiting"
	}
	return "held"
}

// IsOrphan reports whether the lock has outlived its process. Since is then the time at which it
// was left.
func (l Lock) IsOrphan() bool { return l.Fields.Get("orphan") != "" }

// StateText returns State, or the kind of an orphan lock. Programs that ask for State see such a
// lock as held.
func (l Lock) StateText() string {
	switch {
	case !l.IsOrphan():
		return l.State()
	case l.IsHold():
		return "hold"
	case l.HasKey():
		return "kept"
	}
	return "orphan"
}

// Command returns the command line of the process or, if the caller may not see that, the name of
// its job or program. For a process that the daemon cannot see it says so, and "-" if nothing is
// known.
func (l Lock) Command() string {
	for _, key := range []string{"command", "job", "comm"} {
		if c := l.Fields.Get(key); c != "" {
			return shorten(output.Printable(c))
		}
	}
	if l.PseudoPID != "" {
		return "in another PID namespace"
	}
	return "-"
}

// shorten cuts a command line for a table.
func shorten(s string) string {
	const most = 60
	if r := []rune(s); len(r) > most {
		return string(r[:most-1]) + "…"
	}
	return s
}

// User returns the name of the process's user, or the user ID if it has no name, or "-" if it is
// unknown.
func (l Lock) User() string {
	if l.UID == "" {
		return "-"
	}
	if name, known := users.Load(l.UID); known {
		return name.(string)
	}
	name := l.UID
	if u, err := user.LookupId(l.UID); err == nil {
		name = output.Printable(u.Username)
	}
	users.Store(l.UID, name)
	return name
}

// users caches user names by user ID.
var users sync.Map

// BlockedBy returns the processes that block a request, as HOST:PID or HOST:PID/COMMAND.
func (l Lock) BlockedBy() []string {
	return strings.FieldsFunc(cmp.Or(l.Fields.Get("blocking-jobs"), l.Fields.Get("blocked-by")), func(c rune) bool { return c == ',' })
}

// Age returns the time from t to now in a suitable unit, or "-" for the zero time.
func Age(now, t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	d := max(0, now.Sub(t))
	switch {
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < 10*time.Second:
		return d.Round(100 * time.Millisecond).String()
	case d < 48*time.Hour:
		return d.Round(time.Second).String()
	}
	return strconv.Itoa(int(d/(24*time.Hour))) + "d"
}
