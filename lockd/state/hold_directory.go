package state

import "fmt"

// `lockfs hold DIR/` marks a directory that it creates with two extended attributes. They lack
// XattrPrefix and never affect how a command is applied, so they need no format level.
const (
	// XattrMadeByHold is "1". It lets a job replace the empty directory with its file.
	XattrMadeByHold = "user.lockfs-made-by-hold"
	// XattrHoldStamp is the DirectoryStamp of the new directory. It lets a host remove the directory
	// when the hold ends.
	XattrHoldStamp = "user.lockfs-hold-stamp"
)

// A DirectoryStamp changes when a directory gets another mode or owner, or gains or loses an entry.
type DirectoryStamp struct {
	Perm     uint32
	UID, GID uint32
	Mtime    int64 // ns since the epoch
}

// String returns the value of XattrHoldStamp.
func (s DirectoryStamp) String() string {
	return fmt.Sprintf("%o %d:%d %d", s.Perm, s.UID, s.GID, s.Mtime)
}

// IsUnusedHoldDirectory reports whether ino is a directory that a hold has created, and that has not
// changed since. It ignores locks.
func (v *View) IsUnusedHoldDirectory(ino uint64) bool {
	n := v.Node(ino)
	if n == nil || !n.Dir {
		return false
	}
	stamp, isStamped := n.Xattr(XattrHoldStamp)
	if !isStamped || n.Generation != 0 || v.HasChildren(ino) {
		return false
	}
	for _, x := range n.Xattrs {
		if x.Name != XattrMadeByHold && x.Name != XattrHoldStamp {
			return false
		}
	}
	return string(stamp) == DirectoryStamp{Perm: n.Perm, UID: n.UID, GID: n.GID, Mtime: n.Mtime}.String()
}
