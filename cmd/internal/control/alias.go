package control

import (
	"path/filepath"

	"github.com/lockfs/lockfs/fs"
)

// IsAlias reports whether a path in a mount is an alias, such as a@ex. The suffix alone is not
// enough: the mount view must support aliases, and no real file may have that name.
func IsAlias(path string) bool {
	dir, name := filepath.Split(path)
	if fs.Resource(name) == name {
		return false
	}
	if st, err := statLongPath(path); err == nil {
		return fs.IsAlias(st.Ino)
	}
	// Probe for alias support: in a mount view that has it, this alias exists in every directory.
	st, err := statLongPath(filepath.Join(dir, ".lock@nl"))
	return err == nil && fs.IsAlias(st.Ino)
}

// IsLockFile reports whether a path in a mount is a directory's lock file. Every path of the form
// DIR/.lock is one, except in the posix view.
func IsLockFile(path string) bool {
	if filepath.Base(path) != ".lock" {
		return false
	}
	st, err := statLongPath(path)
	return err == nil && fs.IsLockFile(st.Ino)
}

// resourceOf returns rel without its alias suffix, such as @ex. The path argument is the same
// file's path in the mount. It is needed because a real file may also have a name that ends in @ex.
func resourceOf(path, rel string) string {
	if !IsAlias(path) {
		return rel
	}
	dir, name := filepath.Split(rel)
	return dir + fs.Resource(name)
}
