package client

import (
	"strings"

	"github.com/lockfs/lockfs/fs/ioc"
)

// A subtree is an event filter. It selects the events for one path and everything below that path.
type subtree struct{ path string } // from the root of the tree, starting with "/"

// matches reports whether an event belongs to the subtree. If the event is a rename of the
// subtree's root or of a directory above it, matches also updates s.path.
func (s *subtree) matches(line string) bool {
	kind, _, _ := strings.Cut(line, " ")
	from, to := ioc.Field(line, "path"), ioc.Field(line, "to")
	concernsAllPaths := kind == "overflow" || kind == "jeopardy" || kind == "safe"
	matches := concernsAllPaths || s.contains(from) || s.contains(to)
	if kind != "renamed" || from == "" {
		return matches
	}
	rest, hasPrefix := strings.CutPrefix(s.path, from)
	isRootMoved := hasPrefix && (rest == "" || rest[0] == '/')
	if isRootMoved {
		s.path = to + rest
	}
	return matches
}

func (s *subtree) contains(path string) bool {
	rest, ok := strings.CutPrefix(path, s.path)
	return ok && (rest == "" || rest[0] == '/')
}
