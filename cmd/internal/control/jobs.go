package control

import (
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// Jobs reads .lockfs/jobs and returns the jobs at or below a tree path, sorted by path. omittedUIDs
// identifies the users who own too many jobs for the daemon to list them all.
func (m Mount) Jobs(op, path string) (jobs []Fields, omittedUIDs []string, err error) {
	text, err := os.ReadFile(m.ControlPath("jobs"))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil, &exit.Error{Op: op, Path: m.Point, What: "the daemon is too old to list jobs",
			Do: "switch it to this version with lockfs reload, or ask on another host", Code: exit.Unavailable}
	} else if err != nil {
		return nil, nil, exit.Of(op, m.Point, err)
	}

	prefix := strings.TrimSuffix("/"+path, "/") + "/"
	for line := range strings.Lines(string(text)) {
		switch kind, fields := ParseWords(line); {
		case kind == "job" && strings.HasPrefix(fields.Get("path")+"/", prefix):
			jobs = append(jobs, fields)
		case kind == "omitted":
			omittedUIDs = append(omittedUIDs, fields.Get("uid"))
		}
	}
	slices.SortFunc(jobs, func(a, b Fields) int { return strings.Compare(a.Get("path"), b.Get("path")) })
	return jobs, omittedUIDs, nil
}
