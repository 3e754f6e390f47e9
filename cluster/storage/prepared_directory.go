package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/atomicfile"
)

// A script may prepare the data directory between `lockfs join` and the daemon's first start,
// unaware that the directory already exists and has a join mark. This file finishes what such a
// script means to do, and preserves the mark:
//
//   - `install -d -o USER DIR` changes the directory's owner, but not the lock file's.
//   - `ln -s TARGET DIR` creates the link inside the directory, instead of in its place.

// finishPreparation repairs a marked data directory that a script has given to this user, or has
// tried to link elsewhere. It leaves any other directory alone.
func finishPreparation(path string) error {
	if _, isMarked := ReadJoinMark(path); !isMarked || !isOwnDirectory(path) {
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	// The lock file is about to be replaced, so it cannot keep two daemons from doing this at once.
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", path, err)
	}

	config, isMarked := ReadJoinMark(path)
	if !isMarked || CheckUnused(path) != nil {
		return nil
	}
	if link, found := findMisplacedLink(path); found {
		return replaceWithLink(path, link, config)
	}
	if hasForeignLockFile(path) {
		return replaceLockFile(path, config)
	}
	return nil
}

// isOwnDirectory reports whether path belongs to this process's user, and nobody else can write it.
func isOwnDirectory(path string) bool {
	var st unix.Stat_t
	return unix.Stat(path, &st) == nil && int(st.Uid) == os.Geteuid() && st.Mode&0o022 == 0
}

// hasForeignLockFile reports whether a directory has a lock file with some text, and that file
// belongs to another user.
func hasForeignLockFile(dir string) bool {
	var st unix.Stat_t
	if unix.Lstat(filepath.Join(dir, lockName), &st) != nil {
		return false
	}
	return st.Mode&unix.S_IFMT == unix.S_IFREG && st.Size > 0 && int(st.Uid) != os.Geteuid()
}

// replaceLockFile atomically replaces the lock file with a marked one that belongs to this user.
func replaceLockFile(dir, config string) error {
	// After a crash, a temporary file with any other name would make isNew refuse the directory.
	temporary := filepath.Join(dir, storeName+tmpSuffix)
	file, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(joinMarkText(config))
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := os.Rename(temporary, filepath.Join(dir, lockName)); err != nil {
		return err
	}
	return atomicfile.SyncDir(dir)
}

// A misplacedLink is a symbolic link that was meant to take the place of its directory.
type misplacedLink struct {
	path   string
	text   string
	target string // the directory to which it leads from its intended place
}

// findMisplacedLink returns the link in a directory that has nothing else but its lock file.
func findMisplacedLink(dir string) (link misplacedLink, found bool) {
	entries, err := os.ReadDir(dir)
	others := slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Name() == lockName })
	if err != nil || len(others) != 1 {
		return link, false
	}
	link.path = filepath.Join(dir, others[0].Name())
	link.text, err = os.Readlink(link.path)
	if err != nil || filepath.Base(link.text) != others[0].Name() { // ln(1) names it after its target
		return link, false
	}

	link.target = link.text
	if !filepath.IsAbs(link.text) {
		link.target = filepath.Dir(dir) + "/" + link.text // Join would resolve ".." without following links
	}
	link.target, err = filepath.EvalSymlinks(link.target)
	if err != nil || link.target == dir {
		return link, false
	}
	info, err := os.Stat(link.target)
	return link, err == nil && info.IsDir()
}

// followMisplacedLink returns the directory that dir will lead to after finishPreparation.
func followMisplacedLink(dir string) string {
	if _, isMarked := ReadJoinMark(dir); isMarked {
		if link, found := findMisplacedLink(dir); found {
			return link.target
		}
	}
	return dir
}

// replaceWithLink moves the join mark to a link's target, and puts the link in the place of dir.
func replaceWithLink(dir string, link misplacedLink, config string) error {
	parent := filepath.Dir(dir)
	var inner, outer unix.Stat_t
	isMountPoint := unix.Stat(dir, &inner) == nil && unix.Stat(parent, &outer) == nil && inner.Dev != outer.Dev
	if isMountPoint || unix.Access(parent, unix.W_OK) != nil {
		return fmt.Errorf("it contains the link %s, and this daemon cannot replace it with that link; "+
			"remove the directory and create the link again", link.path)
	}

	if !HasIdentity(link.target) {
		if _, err := WriteJoinMark(link.target, config); err != nil {
			return fmt.Errorf("follow the link %s: %w", link.path, err)
		}
	}
	for _, path := range []string{filepath.Join(dir, lockName), link.path, dir} {
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	if err := os.Symlink(link.text, dir); err != nil {
		return err
	}
	return atomicfile.SyncDir(parent)
}
