package lockd

import "github.com/lockfs/lockfs/lockd/state"

// applyContext describes the log entry that a change belongs to.
type applyContext struct {
	laterChanges  []state.Change // the changes that follow in the entry
	oldView, view *state.View    // the state before and after the entry
	isOwnSession  bool           // for SessionEnded: the session belonged to this daemon instance
}

// path returns the full path of name in dir. It works even if the log entry also removed dir.
func (at *applyContext) path(dir uint64, name string) string {
	switch path := at.viewWith(dir).Path(dir); path {
	case "":
		return "" // the same entry created and removed the directory
	case "/":
		return path + name
	default:
		return path + "/" + name
	}
}

// dirsFrom returns dir and its ancestors, nearest first.
func (at *applyContext) dirsFrom(dir uint64) []*state.Node { return dirsFrom(at.viewWith(dir), dir) }

// viewWith returns the view in which to look up ino. That is the view after the entry, unless the
// node does not exist there. In that case, it is the view before the entry.
func (at *applyContext) viewWith(ino uint64) *state.View {
	if at.view.Node(ino) == nil {
		return at.oldView
	}
	return at.view
}
