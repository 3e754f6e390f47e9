package storage

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/atomicfile"
)

// Between `lockfs join` and the daemon's first start, only the settings say that a host must not
// create a cluster. The join mark says so in the data directory too, for a start without them.
//
// The mark is not an Identity, because all clones of a machine image would share its host ID. It is
// the text of the lock file, which the daemon replaces with its PID. From then on, the Identity
// records that the host is waiting for a cluster.

// joinMarkPrefix is followed by the path of the configuration file.
const joinMarkPrefix = "join with "

// WriteJoinMark records in an uninitialized data directory that its host is to join a cluster, with
// the settings of the given configuration file. It returns a function that reverts the change.
func WriteJoinMark(dir, config string) (undo func() error, err error) {
	d, err := Lock(dir, LockOptions{Reset: true})
	if err != nil {
		return nil, err
	}
	if d.wasCreated && isOwnedByOtherUser(filepath.Dir(d.Path)) {
		// The daemon may run as that user, who could not use a directory that we had created.
		d.Release()
		return func() error { return nil }, nil
	}

	former, err := os.ReadFile(d.lock.h.Name())
	if err == nil {
		err = d.storeLockText([]byte(joinMarkPrefix + config + "\n"))
	}
	if err != nil {
		d.Release()
		return nil, err
	}

	undo = func() error {
		again, err := Lock(dir, LockOptions{Reset: true})
		if err != nil {
			return err
		}
		// Let Release remove what was created for the mark.
		again.wasCreated = d.wasCreated
		again.lock.wasCreated = d.lock.wasCreated
		defer again.Release()
		return again.storeLockText(former)
	}
	return undo, d.lock.Close()
}

// ReadJoinMark reports whether a data directory has a mark, and has not been initialized since. It
// also returns the configuration file that was passed to [WriteJoinMark].
func ReadJoinMark(dir string) (config string, isMarked bool) {
	if HasIdentity(dir) {
		return "", false
	}
	text, _ := os.ReadFile(filepath.Join(dir, lockName)) // Lock reports an unreadable file
	return strings.CutPrefix(strings.TrimSuffix(string(text), "\n"), joinMarkPrefix)
}

// storeLockText durably replaces the text of the lock file. It truncates last, so that a crash
// between two marks cannot leave the file empty.
func (d *LockedDirectory) storeLockText(text []byte) error {
	file := d.lock.h
	if _, err := file.WriteAt(text, 0); err != nil {
		return err
	}
	return errors.Join(file.Truncate(int64(len(text))), file.Sync(), atomicfile.SyncDir(d.Path))
}

// isOwnedByOtherUser reports whether a file belongs to neither root nor this process's user.
func isOwnedByOtherUser(path string) bool {
	var st unix.Stat_t
	return unix.Stat(path, &st) == nil && st.Uid != 0 && int(st.Uid) != os.Geteuid()
}
