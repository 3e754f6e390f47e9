package control

import (
	"fmt"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/output"
)

// IsHold reports whether `lockfs hold` has made the lock.
func (l Lock) IsHold() bool { return l.Fields.Get("hold") != "" }

// HasKey reports whether the lock belongs to `lockfs run --max-outage`.
func (l Lock) HasKey() bool { return l.Fields.Get("max-outage") != "" }

// TimeLeft returns the time until the lock expires, as "3h12m", or "" if it has no end.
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

// NoteSuffix returns the note of the lock as the end of a sentence, or "".
func (l Lock) NoteSuffix() string {
	if note := l.Fields.Get("note"); note != "" {
		return ": " + output.Printable(note)
	}
	return ""
}

// DescribeTerms returns what follows the path of a hold or a keyed orphan lock in a sentence. It
// returns "" for all other locks.
func (l Lock) DescribeTerms(now time.Time) string {
	end := "until it is released"
	if left := l.TimeLeft(now); left != "" {
		end = "for another " + left
	}
	switch {
	case l.IsOrphan() && l.IsHold():
		return fmt.Sprintf("is held %s by %s %s%s", l.ModeText(), l.User(), end, l.NoteSuffix())
	case l.IsOrphan() && l.HasKey():
		return fmt.Sprintf("is kept for %s, whose command may still be running, %s%s", output.Printable(l.HolderName()), end, l.NoteSuffix())
	}
	return ""
}
