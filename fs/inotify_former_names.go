package fs

import (
	"slices"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/lockd/state"
)

// An inotify event carries the name that its file had at the time. But several changes are applied
// together, and the tree has only the names after the last one.

// formerNames returns the names that nodes had before some changes, by the index of the change. It
// leaves out the changes whose node still has these names.
func formerNames(changes []state.Change, presentNames func(ino uint64) []inotify.Name) (former map[int][]inotify.Name) {
	type namedNode struct {
		names []inotify.Name
		isDir bool
	}
	var byNode map[uint64]namedNode // before the changes from i on
	for i := len(changes) - 1; i >= 0; i-- {
		c := &changes[i]
		n, isKnown := byNode[c.Ino]
		isOfValue := c.Kind == state.ValueCommitted || c.Kind == state.ValueInvalidated || c.Closed
		switch {
		case changesNames(changes, i):
			if byNode == nil {
				byNode, former = map[uint64]namedNode{}, map[int][]inotify.Name{}
			}
			if !isKnown {
				n.names = presentNames(c.Ino)
			}
			former[i] = namesBefore(c, n.names)
			byNode[c.Ino] = namedNode{former[i], c.Dir}
		case !isKnown, isOfValue && n.isDir: // the value of a directory has the name .lock in it
		case isOfValue, c.Kind == state.AttrChanged, c.Kind == state.XattrChanged:
			former[i] = n.names
		}
	}
	return former
}

// currentNames returns the names of a file that this mount shows.
func (f *FS) currentNames(ino uint64) []inotify.Name {
	links := emitterTree{f}.LinksOf(ino)
	if n, ok := (emitterTree{f}).NameOf(ino); ok {
		return slices.Insert(links, 0, n)
	}
	return links
}

// namesBefore returns the names that a file had before a change, from those after it.
func namesBefore(c *state.Change, after []inotify.Name) (names []inotify.Name) {
	name, added := inotify.Name{Parent: c.Parent, Name: c.Name}, inotify.Name{Parent: c.NewParent, Name: c.NewName}
	if c.Kind == state.NodeCreated {
		added = name
	} else if c.Name != lockName { // which some views hide
		names = append(names, name)
	}
	for _, n := range after {
		if n != added && n != name {
			names = append(names, n)
		}
	}
	return names
}

// changesNames reports whether the change with an index gives a name to an existing node, or takes
// one from it.
func changesNames(changes []state.Change, i int) bool {
	switch c := &changes[i]; c.Kind {
	case state.NodeMoved, state.NodeRemoved, state.LinkRemoved:
		return c.Parent != 0
	case state.NodeCreated:
		return i+1 < len(changes) && changesLinkCount(changes, i+1)
	}
	return false
}

// changesLinkCount reports whether the change with an index is the new st_nlink of a file that has
// got or lost one of several names.
func changesLinkCount(changes []state.Change, i int) bool {
	if i == 0 || changes[i].Kind != state.AttrChanged || changes[i-1].Ino != changes[i].Ino {
		return false
	}
	return changes[i-1].Kind == state.NodeCreated || changes[i-1].Kind == state.LinkRemoved
}
