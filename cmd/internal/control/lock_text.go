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

// This file formats locks for display, in the columns of `lockfs ls` and `lockfs top`.

// State returns "held" or "waiting".
func (l Lock) State() string {
	if l.IsWaiting() {
		return "waiting"
	}
	return "held"
}

// IsOrphan reports whether the lock has outlived its process. If so, Since is when it became an
// orphan.
func (l Lock) IsOrphan() bool { return l.Fields.Get("orphan") != "" }

// IsMember reports whether l stands for a registered member. That excludes locks on its own file,
// but not on the directories above.
func (l Lock) IsMember() bool { return l.Fields.Get("member") != "" }

// StateText is like State, but distinguishes a "member", and the kinds of orphan lock: "hold",
// "kept" (a keyed lock) and "orphan". State reports all of these as "held".
func (l Lock) StateText() string {
	switch {
	case l.IsMember():
		return "member"
	case !l.IsOrphan():
		return l.State()
	case l.IsHold():
		return "hold"
	case l.HasKey():
		return "kept"
	}
	return "orphan"
}

// Command returns the holder's command line. If the caller may not see that, Command falls back to
// the name of the command that `lockfs run` is running, and then to the process name. If all three
// are unknown, it returns "-", or a note that the holder is in another PID namespace.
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

// shorten truncates a command line to fit in a table column.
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
	return userName(l.UID)
}

func userName(uid string) string {
	if name, known := users.Load(uid); known {
		return name.(string)
	}
	name := uid
	if u, err := user.LookupId(uid); err == nil {
		name = output.Printable(u.Username)
	}
	users.Store(uid, name)
	return name
}

// users caches user names by user ID.
var users sync.Map

// BlockedBy returns the processes that block a request, as HOST:PID or HOST:PID/COMMAND.
func (l Lock) BlockedBy() []string {
	return strings.FieldsFunc(cmp.Or(l.Fields.Get("blocking-jobs"), l.Fields.Get("blocked-by")), func(c rune) bool { return c == ',' })
}

// Age formats the time from t to now with a suitable precision. It returns "-" if t is zero.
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
