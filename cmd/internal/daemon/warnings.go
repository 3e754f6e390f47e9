package daemon

import "github.com/lockfs/lockfs/lockd/state"

// The daemon warns when the tree reaches fullPercent of its limit on files or bytes. It does not
// warn again until the tree has shrunk below emptyPercent of both limits.
const fullPercent, emptyPercent = 75, 70

// warnOfFullTree logs a warning when the tree nears its size limits. It is called after every
// applied log entry.
func (d *daemon) warnOfFullTree(uint64, []state.Change, []any) {
	v := d.host.View()
	nodes, bytes := v.Counts()
	l := v.Limits()
	switch percent := max(nodes*100/max(l.Nodes, 1), bytes*100/max(l.Bytes, 1)); {
	case percent < emptyPercent:
		d.isTreeFull.Store(false)
	case percent >= fullPercent && !d.isTreeFull.Swap(true):
		d.log.Warn("the tree is filling up, and no new lock files can be created once it is full; remove unused files, use lockfs run for names that "+
			"contain job IDs, in a directory with "+state.XattrEphemeral+"="+state.EphemeralKeys+", or raise --max-nodes and --max-bytes",
			"files", nodes, "max-nodes", l.Nodes, "bytes", bytes, "max-bytes", l.Bytes)
	}
}
