package fs

import "github.com/lockfs/lockfs/fs/internal/alias"

// isMistakenAlias reports whether a new file must not get a name, because that name was plainly
// meant as an alias of an existing one. A file that already has such a name keeps working.
func (nr *nameRules) isMistakenAlias(parent uint64, name string) bool {
	mistaken := alias.Mistaken
	if !nr.rules.hasAliases {
		mistaken = alias.MistakenWithoutAliases
	}
	base, isMistaken := mistaken(name)
	if !isMistaken {
		return false
	}
	view := nr.host.View()
	_, intended := nr.findNode(view, parent, base)
	return intended != nil && view.Lookup(parent, name) == nil
}
