package fs

import (
	"slices"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/lockd/state"
)

// An inotify event carries the name that its file had at the time. But several changes are applied
// together, and the tree has only the names after the last one.

// formerNames returns the names that files had before some changes, by the index of the change. It
// leaves out the changes whose file still has these names.
func formerNames(changes []state.Change, presentNames func(ino uint64) []inotify.Name) (former map[int][]inotify.Name) {
	var byFile map[uint64][]inotify.Name // before the changes from i on
	for i := len(changes) - 1; i >= 0; i-- {
		c := &changes[i]
		names, isKnown := byFile[c.Ino]
		switch {
		case changesNamesOfFile(changes, i):
			if byFile == nil {
				byFile, former = map[uint64][]inotify.Name{}, map[int][]inotify.Name{}
			}
			if !isKnown {
				names = presentNames(c.Ino)
			}
			byFile[c.Ino] = namesBefore(c, names)
			former[i] = byFile[c.Ino]
		case isKnown && (c.Kind == state.ValueCommitted || c.Closed):
			former[i] = names
		}
	}
	return former
}

// presentNames returns the names of a file that this mount shows.
func (f *FS) presentNames(ino uint64) []inotify.Name {
	links := raiserTree{f}.LinksOf(ino)
	if n, ok := (raiserTree{f}).NameOf(ino); ok {
		return slices.Insert(links, 0, n)
	}
	return links
}

// namesBefore returns the names that a file had before a change, from those after it.
func namesBefore(c *state.Change, after []inotify.Name) (names []inotify.Name) {
	name, added := inotify.Name{Parent: c.Parent, Name: c.Name}, inotify.Name{Parent: c.NewParent, Name: c.NewName}
	if c.Kind == state.NodeMade {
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

// changesNamesOfFile reports whether the change with an index gives a name to an existing file, or
// takes one from it.
func changesNamesOfFile(changes []state.Change, i int) bool {
	switch c := &changes[i]; c.Kind {
	case state.NodeMoved, state.NodeRemoved, state.LinkRemoved:
		return !c.Dir && c.Parent != 0
	case state.NodeMade:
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
	return changes[i-1].Kind == state.NodeMade || changes[i-1].Kind == state.LinkRemoved
}
