package control

import (
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// A JobList describes the scheduled jobs in a part of the tree.
type JobList struct {
	Jobs        []Fields // sorted by path
	OmittedUIDs []string // the users who own too many jobs for the daemon to list them all
	Hidden      int      // how many jobs need attention, but may not be read by the caller
}

// Jobs reads .lockfs/jobs and returns the jobs at or below a tree path.
func (m Mount) Jobs(op, path string) (list JobList, err error) {
	text, err := m.readReport("jobs", path)
	if errors.Is(err, os.ErrNotExist) {
		return list, exit.DaemonTooOld(op, m.Point)
	} else if err != nil {
		return list, exit.Of(op, m.Point, err)
	}

	prefix := strings.TrimSuffix("/"+path, "/") + "/"
	for line := range strings.Lines(string(text)) {
		switch kind, fields := ParseWords(line); {
		case kind == "job" && strings.HasPrefix(fields.Get("path")+"/", prefix):
			list.Jobs = append(list.Jobs, fields)
		case kind == "hidden" && strings.HasPrefix(fields.Get("directory")+"/", prefix):
			list.Hidden++
		case kind == "omitted":
			list.OmittedUIDs = append(list.OmittedUIDs, fields.Get("uid"))
		}
	}
	slices.SortFunc(list.Jobs, func(a, b Fields) int { return strings.Compare(a.Get("path"), b.Get("path")) })
	return list, nil
}
