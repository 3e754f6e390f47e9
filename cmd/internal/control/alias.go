package control

import (
	"path/filepath"

	"github.com/lockfs/lockfs/fs"
)

// IsAlias reports whether a path in a mount is an alias such as a@ex: the view of the mount has
// aliases, and no file has this name.
func IsAlias(path string) bool {
	dir, name := filepath.Split(path)
	if fs.Resource(name) == name {
		return false
	}
	if st, err := statLongPath(path); err == nil {
		return fs.IsAlias(st.Ino)
	}
	// If the view has aliases, every directory has this one.
	st, err := statLongPath(filepath.Join(dir, ".lock@nl"))
	return err == nil && fs.IsAlias(st.Ino)
}

// IsLockFile reports whether a path in a mount is the lock file of a directory. DIR/.lock is,
// except in the view posix.
func IsLockFile(path string) bool {
	if filepath.Base(path) != ".lock" {
		return false
	}
	st, err := statLongPath(path)
	return err == nil && fs.IsLockFile(st.Ino)
}

// resourceOf returns the path in the tree for a path in a mount. An alias stands for its file.
func resourceOf(path, rel string) string {
	if !IsAlias(path) {
		return rel
	}
	dir, name := filepath.Split(rel)
	return dir + fs.Resource(name)
}
