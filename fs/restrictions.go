package fs

import (
	"strings"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
)

// Restrictions limit what programs may do through one mount, like NFS export options. The zero
// value imposes no limits. A mount with any restriction refuses administrative commands such as
// `lockfs leave`, `lockfs upgrade` and `lockfs snapshot save`.
//
// The kernel handles some calls without the daemon, which leads to a few exceptions:
//
//   - Even if the squashed user lacks search permission on a directory, inotify(7) works there. So
//     does stat(2), if the program already knows the name.
//   - With only SquashRoot, access(2) and chdir(2) behave as they would for root.
//   - With SquashAll, only a file's real owner can remove it from a sticky directory.
type Restrictions struct {
	ReadOnly bool // names, values and attributes cannot be changed; locks can be taken

	SquashRoot bool   // map root to UID and GID
	SquashAll  bool   // map every user to UID and GID
	UID, GID   uint32 // the squashed user, who has no supplementary groups
}

// String returns the names of the corresponding flags, such as "read-only,squash-root".
func (r Restrictions) String() string {
	var names []string
	if r.ReadOnly {
		names = append(names, "read-only")
	}
	if r.SquashRoot {
		names = append(names, "squash-root")
	}
	if r.SquashAll {
		names = append(names, "squash-all")
	}
	return strings.Join(names, ",")
}

func (r *Restrictions) isZero() bool { return *r == Restrictions{} }

// isSquashed reports whether uid is the squashed user. Like root_squash and all_squash in NFS, a
// mount can replace root or all users with that user. A request with this UID may therefore really
// come from someone else.
func (r *Restrictions) isSquashed(uid uint32) bool {
	return (r.SquashRoot || r.SquashAll) && uid == r.UID
}

// groupsOf returns the caller's supplementary groups. It returns none for the user that SquashRoot
// or SquashAll substitutes for the real one.
func (r *Restrictions) groupsOf(c *lockd.Call) ([]uint32, error) {
	if r.isSquashed(c.UID) {
		return nil, nil
	}
	if c.Groups != nil {
		return c.Groups, nil
	}
	return process.Groups(c.PID)
}

// replaceUser maps the UID and GID of a request to r.UID and r.GID, like root_squash and all_squash
// in NFS.
func (r *Restrictions) replaceUser(h *fuse.InHeader) {
	switch {
	case r.SquashAll, r.SquashRoot && h.Uid == 0:
		h.Uid, h.Gid = r.UID, r.GID
	case r.SquashRoot && h.Gid == 0:
		h.Gid = r.GID
	}
}
