package web

import (
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/fs/keyname"
)

// A Filter selects paths on the status page. The empty Filter selects all of them.
type Filter string

// NewFilter spells a typed or pasted path as the page does: without surrounding space or its mount
// point, and with unprintable characters escaped.
func NewFilter(text string, mounts []*fs.Mounted) Filter {
	text = strings.TrimSpace(text)
	for _, m := range mounts {
		if below, isInside := strings.CutPrefix(text+"/", m.MountPoint()+"/"); isInside && isPublic(m) {
			text = strings.TrimSuffix("/"+below, "/")
			break
		}
	}
	return Filter(output.Printable(text))
}

// matches reports whether a path contains f, either as it is or with its keys unescaped. A trailing
// slash in f also matches the end of the path.
func (f Filter) matches(path string) bool {
	contains := func(path string) bool { return strings.Contains(NewPath(path).Text+"/", string(f)) }
	return f == "" || contains(path) || contains(withKeys(path))
}

// isBelow reports whether f is a path below the directory dir.
func (f Filter) isBelow(dir string) bool {
	fromRoot := "/" + strings.TrimPrefix(string(f), "/")
	isPrefix := func(dir string) bool { return strings.HasPrefix(fromRoot, output.Printable(dir)+"/") }
	return dir == "/" || isPrefix(dir) || isPrefix(withKeys(dir))
}

// withKeys replaces each name in a path with the key that it stands for, if there is one.
func withKeys(path string) string {
	if !strings.Contains(path, "%") {
		return path
	}
	names := strings.Split(path, "/")
	for i, name := range names {
		if key, isKey := keyname.Key(name); isKey {
			names[i] = key
		}
	}
	return strings.Join(names, "/")
}
