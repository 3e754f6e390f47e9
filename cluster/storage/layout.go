package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/atomicfile"
)

// File names in a data directory.
const (
	lockName    = "lock"      // see dirLock
	storeName   = "lockfs.db" // see Store
	logName     = "log"       // raft-wal's segments
	snapsName   = "snapshots" // written by raft.FileSnapshotStore
	reserveName = "reserve"   // inside log/; see reserve
	tmpSuffix   = ".tmp"

	localSecretName = "local.secret" // see ReadLocalSecret

	initName      = "init"        // see RequestInit
	initReplyName = "init.answer" // why the request failed

	socketName     = "daemon.sock" // the running daemon's socket; see cmd/internal/socket
	historyName    = "history"     // the lock history; see lockd/history
	oldHistoryName = "history.old"
	guardName      = "guard" // see cmd/internal/fence/guard

	// DivergedName is the file in which a host saves a snapshot when the cluster's log conflicts
	// with entries that the host has already applied.
	DivergedName = "diverged.snap"

	oldPrefix = "old-" // prefix of directories that hold previous contents; see moveAside
)

// makeDirs durably creates any missing subdirectories of a data directory.
func makeDirs(dir string) error {
	if err := makeSubdirectories(dir); err != nil {
		return err
	}
	return atomicfile.SyncDir(dir)
}

// makeSubdirectories is like makeDirs, but leaves the sync to the caller.
func makeSubdirectories(dir string) error {
	for _, name := range []string{logName, snapsName} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
	}
	return nil
}

// HasIdentity reports whether a daemon has ever initialized the data directory.
func HasIdentity(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, storeName))
	return !errors.Is(err, os.ErrNotExist)
}

// isNew reports whether a data directory has not been initialized yet. It returns an error if
// lockfs.db is missing from a directory that has been used, or if the directory contains unrelated
// files.
func isNew(dir string) (bool, error) {
	if _, err := os.Lstat(filepath.Join(dir, storeName)); err == nil {
		return false, nil
	} else if !errors.Is(err, os.ErrNotExist) {
		return false, err
	}

	if _, err := os.Lstat(filepath.Join(dir, restoreName)); err == nil {
		return false, errors.New("a snapshot restore into it was interrupted; restore the " +
			"snapshot again, or empty the directory to start over")
	}

	list, err := os.ReadDir(dir)
	if err != nil {
		return false, err
	}
	for _, e := range list {
		switch name := e.Name(); {
		case slices.Contains([]string{
			lockName, storeName + tmpSuffix, initName, initReplyName, socketName, historyName, oldHistoryName, guardName, "lost+found",
			localSecretName, localSecretName + tmpSuffix,
		}, name), isOld(name):
		case name == logName, name == snapsName:
			below, err := os.ReadDir(filepath.Join(dir, e.Name()))
			if err != nil {
				return false, err
			}
			if len(below) > 0 {
				return false, fmt.Errorf("%s is missing, but %s is not empty; %s", storeName, filepath.Join(dir, e.Name()), damageAdvice)
			}
		default:
			return false, unknownEntryError(dir, e)
		}
	}
	return true, nil
}

// unknownEntryError explains an entry that does not belong in an uninitialized data directory.
func unknownEntryError(dir string, e fs.DirEntry) error {
	if _, isMarked := ReadJoinMark(dir); isMarked && e.Type() == fs.ModeSymlink {
		return fmt.Errorf("it contains the link %q, which ln -s puts inside a directory that exists; "+
			"move the directory away, create the link again, and repeat lockfs join", e.Name())
	}
	return fmt.Errorf("it is not a lockfs data directory: it contains %q; choose another one with --data-dir", e.Name())
}

// checkPermissions returns an error if a data directory, or one of lockfs's files in it, has the
// wrong owner or mode. Other users must not be able to read the log and snapshots, because values
// may be secret, nor write to the directory, because they could forge the log. Files in the
// subdirectories are protected by those directories, so their modes may follow the umask.
func checkPermissions(dir string) error {
	uid := uint32(os.Geteuid())
	return filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		var st unix.Stat_t
		if err := unix.Lstat(path, &st); err != nil {
			return &fs.PathError{Op: "stat", Path: path, Err: err}
		}
		if path != dir && !isOwnFile(dir, path) {
			if e.IsDir() {
				return fs.SkipDir
			}
			return nil
		}

		need, kind := uint32(0o600), uint32(unix.S_IFREG)
		if e.IsDir() {
			need, kind = 0o700, unix.S_IFDIR
		}
		perm := st.Mode & 0o777
		inside := filepath.Dir(path) != filepath.Clean(dir) && path != dir
		isTopSubdirectory := e.IsDir() && path != dir && !inside
		switch {
		case st.Mode&unix.S_IFMT != kind:
			return fmt.Errorf("%s is neither a file nor a directory; remove it", path)
		case st.Uid != uid:
			return fmt.Errorf("%s belongs to uid %d and this daemon runs as uid %d; run it as that user, or chown -R %d %s",
				path, st.Uid, uid, uid, dir)
		case perm&need != need:
			return fmt.Errorf("%s has mode %04o and its owner may not read and write it; chmod u+rwX %s", path, perm, path)
		case isTopSubdirectory && perm&0o077 != 0:
			return fmt.Errorf("%s has mode %04o, so others may read what is stored; chmod go-rwx %s", path, perm, path)
		case !inside && perm&0o022 != 0:
			return fmt.Errorf("%s has mode %04o, so others may write to it; check who did, then chmod go-w %s", path, perm, path)
		}
		return nil
	})
}

// isOwnFile reports whether a path in a data directory belongs to this package.
func isOwnFile(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	if err != nil {
		return false
	}
	top, _, _ := strings.Cut(rel, string(filepath.Separator))
	switch top {
	case lockName, storeName, storeName + tmpSuffix, logName, snapsName, initName, initReplyName:
		return true
	}
	return isOld(top)
}

// isOld reports whether a name in a data directory is one of the directories created by moveAside.
func isOld(name string) bool { return strings.HasPrefix(name, oldPrefix) }

// contentNames lists the contents of a data directory, in the order in which moveAside moves them.
var contentNames = []string{
	logName, snapsName, DivergedName + tmpSuffix, DivergedName, localSecretName + tmpSuffix, localSecretName, storeName + tmpSuffix, storeName,
}

// moveAside moves a data directory's contents into a new subdirectory, old-TIME. A crash can leave
// the move incomplete, in which case the next reset moves the rest. lockfs.db is moved last, so a
// directory without it is either new or has been moved aside completely.
func moveAside(dir string) (to string, err error) {
	var all []string
	for _, name := range contentNames {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			all = append(all, name)
		} else if !errors.Is(err, os.ErrNotExist) {
			return "", err
		}
	}
	if len(all) == 0 {
		return "", nil
	}

	to = filepath.Join(dir, oldPrefix+time.Now().UTC().Format("20060102T150405.000000"))
	if err := os.Mkdir(to, 0o700); err != nil {
		return "", err
	}
	for _, name := range all {
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(to, name)); err != nil {
			return "", fmt.Errorf("move the old data aside: %w", err)
		}
	}
	return to, errors.Join(atomicfile.SyncDir(to), atomicfile.SyncDir(dir))
}
