package permission

import (
	"log/slog"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// Checker computes the permissions of the processes that use a mount.
type Checker struct {
	Host   *lockd.Host
	Logger *slog.Logger
	// GroupsOf returns the supplementary groups of a caller.
	GroupsOf func(c *lockd.Call) ([]uint32, error)
}

// OnFile returns the caller's permissions on a file, or on a directory's lock file. The result
// includes the given set, which holds any permissions that the kernel has already granted.
func (k *Checker) OnFile(c *lockd.Call, n *state.Node, proven Set) Set {
	return k.permissionsOn(c, ownership{perm: ResourcePerm(n), uid: n.UID, gid: n.GID}, proven)
}

// MayMakeFilesIn reports whether the caller has write permission on a directory. It checks the
// directory's own permission bits, not those of its .lock file.
func (k *Checker) MayMakeFilesIn(c *lockd.Call, dir *state.Node) bool {
	return k.permissionsOn(c, ownershipOf(dir), 0).Includes(Write)
}

// MaySearch reports whether the caller has search permission for a directory.
func (k *Checker) MaySearch(c *lockd.Call, dir *state.Node) bool {
	return dir.Perm&0o111 == 0o111 || k.userOf(c).MaySearch(dir)
}

func (k *Checker) permissionsOn(c *lockd.Call, file ownership, proven Set) Set {
	return permissionsOf(file, k.userOf(c), proven)
}

// userOf returns the caller's identity. The result is valid only while c is in progress, because
// the supplementary groups are read on demand from the calling thread.
func (k *Checker) userOf(c *lockd.Call) User {
	return User{UID: c.UID, GID: c.GID, Groups: func() []uint32 {
		if process.InOtherNamespace(c.PID) {
			return nil
		}
		groups, err := k.GroupsOf(c)
		if err != nil {
			k.Logger.Debug("cannot read supplementary groups", "thread", c.PID, "err", err)
		}
		return groups
	}}
}

// VisibilityOf returns a Visibility, which decides what the calling user may see in the tree. It
// reads the caller's supplementary groups immediately, so the result stays valid after the caller
// has exited.
func (k *Checker) VisibilityOf(c *lockd.Call) Visibility {
	v := Visibility{Host: k.Host, User: User{UID: c.UID, GID: c.GID}}
	if c.UID == 0 {
		return v
	}
	groups, _ := k.GroupsOf(c) // none for a caller in another PID namespace
	v.User.Groups = func() []uint32 { return groups }
	return v
}

// PublicVisibility returns a Visibility that includes only what every user can see.
func (k *Checker) PublicVisibility() Visibility {
	return Visibility{Host: k.Host, User: User{UID: everybody}}
}
