package state

import (
	"slices"
	"time"
)

// XattrRestored is the attribute of the root directory that holds the time of the latest restore, in
// RFC 3339 format. The state treats it as an ordinary attribute. It tells `lockfs run --once-per`
// until when the records of jobs may be incomplete.
const XattrRestored = "user.lockfs-restored"

// RecordRestoreTime sets XattrRestored. Call it after [State.ResetForRestore]. It ignores the limits,
// because a full tree needs the attribute as much as any other.
func (s *State) RecordRestoreTime(now time.Time) {
	root := s.cur.Node(Root)
	xs := slices.Clone(root.Xattrs)
	i, found := root.findXattr(XattrRestored)
	if !found {
		xs = slices.Insert(xs, i, Attribute{Name: XattrRestored})
	}
	xs[i].Value = now.UTC().AppendFormat(nil, time.RFC3339Nano)
	s.storeXattrs(root, XattrRestored, xs, new(Change))
	s.changes = nil
}
