package permission

import (
	"log/slog"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// Checker finds out what the callers of one mount may do.
type Checker struct {
	Host   *lockd.Host
	Logger *slog.Logger
	// GroupsOf returns the supplementary groups of a caller.
	GroupsOf func(c *lockd.Call) ([]uint32, error)
}

// OnFile computes the caller's rights on a file, or on the lock file of a directory. The kernel has
// checked the rights in proven already.
func (k *Checker) OnFile(c *lockd.Call, n *state.Node, proven Set) Set {
	return k.permissionsOn(c, ownership{perm: ResourcePerm(n), uid: n.UID, gid: n.GID}, proven)
}

// MayMakeFilesIn reports whether the caller has write permission for a directory itself.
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

// userOf returns the caller as a user, whose groups can be looked up only during the call.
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

// VisibilityOf returns what the caller can see. It stays valid after the caller has ended.
func (k *Checker) VisibilityOf(c *lockd.Call) Visibility {
	v := Visibility{Host: k.Host, User: User{UID: c.UID, GID: c.GID}}
	if c.UID == 0 {
		return v
	}
	groups, _ := k.GroupsOf(c) // none for a caller of another PID namespace
	v.User.Groups = func() []uint32 { return groups }
	return v
}

// PublicVisibility returns what all users can see.
func (k *Checker) PublicVisibility() Visibility {
	return Visibility{Host: k.Host, User: User{UID: everybody}}
}
