package run

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// This file creates the directory for a PATH that ends with a slash. The directory outlasts the
// lock. A hold on such a PATH may be meant for a job that has not run yet, so a job can replace a
// hold's directory with its file.

// madeByHoldXattr is "1" on a directory that a hold has created.
const madeByHoldXattr = "user.lockfs-made-by-hold"

// errHeldDirectory means that a job cannot create its file until the hold on its path has ended.
var errHeldDirectory = fmt.Errorf("a hold has locked the job's path: %w", unix.EAGAIN)

func isSpelledAsDirectory(path string) bool {
	return strings.HasSuffix(path, "/") || strings.HasSuffix(path, "/.")
}

// maxDirectoryAttempts is how often withDirectory creates a directory that keeps disappearing.
const maxDirectoryAttempts = 100

// withDirectory calls lock with the path to lock. If path ends with a slash and is missing, it first
// creates the directory. lock then gets the directory's lock file, so that it cannot create a
// regular file in the place of a directory that has just been removed.
func (o *options) withDirectory(path string, lock func(target string) error) error {
	createsNoFile := o.isAdoption() || o.slots > 0
	if !isSpelledAsDirectory(path) || createsNoFile {
		return lock(path)
	}
	for attempt := 1; ; attempt++ {
		if err := o.ensureDirectory(path); err != nil {
			return err
		}
		file, err := existingLockFileOf(path)
		if err == nil {
			err = lock(file)
		}
		// The directory can be removed before its lock is requested: by rmdir(2), or by a job.
		wasRemoved := errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE)
		if !wasRemoved || attempt == maxDirectoryAttempts {
			return err
		}
	}
}

// existingLockFileOf is like lockFileOf, but fails with ENOENT if path is missing.
func existingLockFileOf(path string) (string, error) {
	file, err := lockFileOf(path)
	if err != nil {
		return "", err
	}
	// If the directory was missing at the lookup, file is the directory's own path.
	if info, err := os.Stat(file); errors.Is(err, unix.ENOENT) || (err == nil && info.IsDir()) {
		return "", fileError(file, unix.ENOENT)
	}
	return file, nil
}

// checkFileIsPossible refuses a path that ends with a slash if the options need a regular file,
// unless that file exists.
func (o *options) checkFileIsPossible(path string) error {
	needsFile := o.byteRange.isWanted || !o.schedule.period.IsZero()
	if !needsFile || !isSpelledAsDirectory(path) {
		return nil
	}
	abs, err := pathInMount(path)
	if err != nil {
		return err
	}
	if info, err := os.Stat(resolveKey(abs)); errors.Is(err, unix.ENOENT) || (err == nil && info.IsDir()) {
		return exit.Usagef("run", "%s names a directory, but --once-per and byte ranges need a file: omit the slash", path)
	}
	return nil
}

// warnOfFileWithSlash warns if path ends with a slash, but is a file. That is no error, because
// other commands may lock that file, and must be excluded.
func (o *options) warnOfFileWithSlash(path, file string) {
	if info, err := os.Stat(file); err == nil && !info.IsDir() {
		output.Linef(os.Stderr, "lockfs: %s %s: this locks a file, not a directory; remove the file, or omit the slash", o.commandName, path)
	}
}

// ensureDirectory creates path as a directory if it is missing.
func (o *options) ensureDirectory(path string) error {
	dir, err := pathInMount(path)
	if err != nil {
		return err
	}
	if target, isLink := missingTarget(dir); isLink {
		return o.ensureDirectory(target + "/")
	}

	err = unix.Stat(dir, new(unix.Stat_t))
	if errors.Is(err, unix.ENOENT) {
		_, err = o.openWithTimeout(func() (int, error) {
			return WithSignalsBlocked(func() (int, error) { return 0, o.makeDirectory(dir) })
		})
	}
	if errors.Is(err, errNoResponse) {
		return o.requestError(dir, err)
	} else if err != nil {
		return fileError(dir, err)
	}
	o.warnOfFileWithSlash(path, dir)
	o.warnOfUnescapedTenant(filepath.Clean(dir))
	return nil
}

// makeDirectory creates dir as the application that uses its parent would. Otherwise, an operator's
// lock on a new tenant would leave a directory in which the application cannot lock anything.
func (o *options) makeDirectory(dir string) error {
	if err := lockfile.CheckCreation(dir); err != nil {
		return err
	}
	parentFD, err := unix.Open(filepath.Dir(dir), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(parentFD)
	var parent unix.Stat_t
	if err := unix.Fstat(parentFD, &parent); err != nil {
		return &fs.PathError{Op: "open", Path: dir, Err: err}
	}

	isSticky := parent.Mode&unix.S_ISVTX != 0
	belongsToTeam := parent.Mode&unix.S_ISGID != 0 && !isSticky
	// A mount that squashes root may not let it write there.
	isRootVisiting := os.Geteuid() == 0 && parent.Uid != 0 && unix.Access(filepath.Dir(dir), unix.W_OK) == nil
	if isRootVisiting && !isSticky {
		restore := actAsOwnerOf(&parent)
		defer restore()
	}
	mode := uint32(0o777)
	if belongsToTeam {
		mode = parent.Mode & 0o777
		umask := unix.Umask(0)
		defer unix.Umask(umask)
	}

	if err := unix.Mkdirat(parentFD, filepath.Base(dir), mode); errors.Is(err, unix.EEXIST) {
		return nil
	} else if err != nil {
		return &fs.PathError{Op: "create", Path: dir, Err: err}
	}
	if o.commandName == "hold" {
		_ = unix.Lsetxattr(dir, madeByHoldXattr, []byte("1"), 0) // the hold itself works without the mark
	}
	if hasOtherWriters := parent.Mode&0o022 != 0; hasOtherWriters && !belongsToTeam {
		output.Linef(os.Stderr, "lockfs: %s %s: created the directory; if another user's application will use it, chown it to that user",
			o.commandName, dir)
	}
	return nil
}

// removeUnusedDirectory removes path if it is a directory that a hold has created, and that nothing
// else has used. It leaves any other path alone.
func removeUnusedDirectory(path string) error {
	dir, err := filepath.EvalSymlinks(path)
	if err != nil || !isFlagSet(dir, madeByHoldXattr) || lockfile.IsKeyDirectory(dir) {
		return nil
	}
	_, err = WithSignalsBlocked(func() (any, error) { return nil, unix.Rmdir(dir) })
	switch {
	case errors.Is(err, unix.EBUSY):
		return errHeldDirectory
	case err == nil, errors.Is(err, unix.ENOTEMPTY):
		return nil
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENOTDIR): // another host was first
		return nil
	}
	return exit.Of("run", path, err)
}

// actAsOwnerOf makes the calling goroutine of a root process access files as a directory's owner.
// A chown(2) afterward would not do: the application could find the new directory too early, and
// the owner could put one of root's in its place.
func actAsOwnerOf(dir *unix.Stat_t) (restore func()) {
	runtime.LockOSThread()
	// These calls report no errors. If they have no effect, the directory belongs to root.
	_ = unix.Setfsgid(int(dir.Gid))
	_ = unix.Setfsuid(int(dir.Uid))
	return func() {
		_ = unix.Setfsuid(os.Geteuid())
		_ = unix.Setfsgid(os.Getegid())
		_ = unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0) // the change has restricted /proc/PID, which the daemon reads
		runtime.UnlockOSThread()
	}
}
