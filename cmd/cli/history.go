package cli

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/lockd/notice"
)

// pastTime is the pflag.Value for --since.
type pastTime struct{ time.Time }

// Type implements pflag.Value.
func (t *pastTime) Type() string { return "TIME" }

func (t *pastTime) String() string { return "" }

// Set implements pflag.Value.
func (t *pastTime) Set(text string) error {
	now := time.Now()
	at, ok := parsePastTime(strings.TrimSpace(text), now)
	if !ok || at.After(now) {
		return fmt.Errorf("expected a time in the past, such as 2h, 7d, yesterday, 03:00, 2026-01-31 or \"2026-01-31 03:00\"")
	}
	t.Time = at
	return nil
}

// parsePastTime parses an absolute time, "today", "yesterday", or an age such as 2h. A time of day
// without a date means its most recent occurrence.
func parsePastTime(text string, now time.Time) (time.Time, bool) {
	year, month, day := now.Date()
	if daysAgo := slices.Index([]string{"today", "yesterday"}, strings.ToLower(text)); daysAgo >= 0 {
		return time.Date(year, month, day-daysAgo, 0, 0, 0, 0, now.Location()), true
	}
	if ago, ok := duration.ParseAge(text); ok {
		return now.Add(-ago), true
	}
	return input.PastTime(text, now)
}

// withUserName inserts a user=NAME field after the uid field of a history line, if it has one.
func withUserName(line string) string {
	_, fields := control.ParseWords(line)
	uid := fields.Get("uid")
	if uid == "" {
		return line
	}
	name := notice.AppendEscaped(nil, control.Lock{UID: uid}.User())
	return strings.Replace(line, " uid="+uid, " uid="+uid+" user="+string(name), 1)
}

// printHistory implements `lockfs events --since`: it prints the recorded lock events for path.
// Notes about gaps in the history go to standard error.
func printHistory(cmd *cobra.Command, path string, since time.Time, asJSON bool) error {
	m, rel, err := control.Find("events", path)
	if err != nil {
		return err
	}
	inMount := m.PathInMount(rel)
	if file := control.ResolveKey(inMount); file != inMount {
		return printHistory(cmd, file, since, asJSON)
	}
	keyFile, isUnescaped := control.NoteKeyFile("events", inMount)
	lines, err := m.History("events", since, "/"+rel)
	if err != nil {
		return err
	}
	// Either name can have a history without a file.
	hasEvents := slices.ContainsFunc(lines, func(line string) bool {
		_, fields := control.ParseWords(line)
		return strings.HasPrefix(fields.Get("path"), "/"+rel) // hosts have events too
	})
	if isUnescaped && !hasEvents {
		return printHistory(cmd, keyFile, since, asJSON)
	}

	for _, line := range lines {
		at, notice, _ := strings.Cut(withUserName(line), " ")
		switch {
		case at == "#":
			output.Linef(cmd.ErrOrStderr(), "lockfs: events: %s", notice)
		case asJSON:
			err = output.JSON(cmd.OutOrStdout(), append(control.Fields{{Key: "time", Value: at}}, noticeObject(notice)...))
		default:
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s %s\n", control.ParseTime(at).Local().Format("2006-01-02 15:04:05.000"), notice)
		}
		if err != nil {
			return err
		}
	}
	return failIfStale(cmd, m.DescribeStaleView(), "events")
}
