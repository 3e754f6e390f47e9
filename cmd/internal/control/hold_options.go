package control

import (
	"fmt"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/output"
)

// IsHold reports whether the lock was taken by `lockfs hold`.
func (l Lock) IsHold() bool { return l.Fields.Get("hold") != "" }

// HasKey reports whether this is a keyed lock, taken by `lockfs run --max-outage`.
func (l Lock) HasKey() bool { return l.Fields.Get("max-outage") != "" }

// HoldOwner returns the label set by `lockfs hold --owner`, or "".
func (l Lock) HoldOwner() string { return l.Fields.Get("owner") }

// DescribeUser returns the user's name. If applicable, it adds the name of the user who invoked
// sudo, and the hold's owner.
func (l Lock) DescribeUser() string {
	text := l.User()
	if name := l.Fields.Get("sudo-user"); name != "" {
		text += " (sudo by " + output.Printable(name) + ")"
	}
	if l.HoldOwner() != "" {
		text += " (owner " + output.Printable(l.HoldOwner()) + ")"
	}
	return text
}

// IsSameLock reports whether the given lock, which comes from a later listing, is the same lock as
// l. Comparing their file names in .lockfs/held would not work. Those names identify the holding
// process, and a hold or a keyed lock can move from one process to another.
func (l Lock) IsSameLock(other Lock) bool {
	isSame := func(key string) bool { return l.Fields.Get(key) == other.Fields.Get(key) }
	switch {
	case l.Mode != other.Mode || !isSame("uid"):
		return false
	case l.IsHold() && other.IsHold():
		return isSame("owner") && (l.HoldOwner() != "" || l.Host == other.Host)
	case l.Host != other.Host || !isSame("token"):
		return false
	case l.HasKey() && other.HasKey():
		return isSame("key-id")
	}
	return l.Mode.Writes() || l.HolderName() == other.HolderName() // readers can share a token
}

// TimeLeft returns the time until the lock expires, such as "3h12m", or "" if it never expires.
func (l Lock) TimeLeft(now time.Time) string {
	end := ParseTime(l.Fields.Get("ends"))
	if end.IsZero() {
		return ""
	}
	left := max(end.Sub(now), 0)
	if left < time.Minute {
		return left.Round(time.Second).String()
	}

	minutes := int(left.Round(time.Minute) / time.Minute)
	var text strings.Builder
	for i, count := range []int{minutes / (24 * 60), minutes / 60 % 24, minutes % 60} {
		if count > 0 {
			fmt.Fprintf(&text, "%d%c", count, "dhm"[i])
		}
	}
	return text.String()
}

// NoteSuffix returns the lock's note with a leading ": ", for appending to a message. It returns ""
// if there is no note.
func (l Lock) NoteSuffix() string {
	if note := l.Fields.Get("note"); note != "" {
		return ": " + output.Printable(note)
	}
	return ""
}

// DescribeHold describes a hold or an orphaned keyed lock in a phrase such as "is held EX by alice
// for another 5m". The caller prints the lock's path in front of it. DescribeHold returns "" for
// all other locks.
func (l Lock) DescribeHold(now time.Time) string {
	end := "until it is released"
	if left := l.TimeLeft(now); left != "" {
		end = "for another " + left
	}
	switch {
	case l.IsOrphan() && l.IsHold():
		return fmt.Sprintf("is held %s by %s %s%s", l.ModeText(), l.DescribeUser(), end, l.NoteSuffix())
	case l.IsOrphan() && l.HasKey():
		return fmt.Sprintf("is kept for %s, whose command may still be running, %s%s", output.Printable(l.HolderName()), end, l.NoteSuffix())
	}
	return ""
}
