package fence

import (
	"path"
	"slices"
)

// A Writer is a cgroup or a command of this host that stands for the processes that write under the
// locks of a path, when these are not the holder or its descendants.
type Writer struct {
	Path  string // in the tree, as "/vms"; it covers all below it
	Value string
}

// Writers are all settings of one kind.
type Writers []Writer

// of returns the values for the locks of a file.
func (w Writers) of(file string) (values []string) {
	for at := path.Join("/", file); ; at = path.Dir(at) {
		for _, writer := range w {
			if writer.Path == at && !slices.Contains(values, writer.Value) {
				values = append(values, writer.Value)
			}
		}
		if at == "/" {
			return values
		}
	}
}
