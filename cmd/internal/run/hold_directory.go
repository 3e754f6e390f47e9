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
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file creates the directory for a hold whose PATH ends with a slash. Such a PATH can also name
// a job that has not run yet, or a lock file that is yet to be created. The directory is therefore
// removed with the hold unless something else has used it, and a job can replace it with its file.

// errHeldDirectory means that a job cannot create its file until the hold on its path has ended.
var errHeldDirectory = fmt.Errorf("a hold has locked the job's path: %w", unix.EAGAIN)

func isSpelledAsDirectory(path string) bool {
	return strings.HasSuffix(path, "/") || strings.HasSuffix(path, "/.")
}

// warnOfFileWithSlash warns if path ends with a slash, but is a file. That is no error, because
// run creates a file for such a path, and the hold must exclude its commands.
func (o *options) warnOfFileWithSlash(path, file string) {
	if info, err := os.Stat(file); err == nil && !info.IsDir() {
		output.Linef(os.Stderr, "lockfs: %s %s: this locks a file, not a directory; remove the file, or omit the slash", o.commandName, path)
	}
}

// ensureDirectory creates path as a directory if it is missing.
func (o *options) ensureDirectory(path string) (wasMissing bool, err error) {
	dir, err := pathInMount(path)
	if err != nil {
		return false, err
	}
	if target, isLink := missingTarget(dir); isLink {
		return o.ensureDirectory(target + "/")
	}

	err = unix.Stat(dir, new(unix.Stat_t))
	wasMissing = errors.Is(err, unix.ENOENT)
	if wasMissing {
		_, err = o.openWithTimeout(func() (int, error) {
			return WithSignalsBlocked(func() (int, error) { return 0, o.makeDirectory(dir) })
		})
	}
	if errors.Is(err, errNoResponse) {
		return false, o.requestError(dir, err)
	} else if err != nil {
		return false, fileError(dir, err)
	}
	o.warnOfFileWithSlash(path, dir)
	o.warnOfUnescapedTenant(filepath.Clean(dir))
	return wasMissing, nil
}

// makeDirectory creates dir as the application that uses its parent would. Otherwise, an operator's
// hold on a new tenant would leave a directory in which the application cannot lock anything.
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
	markDirectory(dir)
	if hasOtherWriters := parent.Mode&0o022 != 0; hasOtherWriters && !belongsToTeam {
		output.Linef(os.Stderr, "lockfs: %s %s: created the directory; if another user's application will use it, chown it to that user",
			o.commandName, dir)
	}
	return nil
}

// markDirectory records that a hold has created dir. It ignores errors, because the hold itself works
// without the marks.
func markDirectory(dir string) {
	var st unix.Stat_t
	isUntouched := unix.Lstat(dir, &st) == nil && st.Ctim == st.Atim // else an application was quicker
	_ = unix.Lsetxattr(dir, state.XattrMadeByHold, []byte("1"), 0)
	if isUntouched {
		stamp := state.DirectoryStamp{Perm: st.Mode & 0o7777, UID: st.Uid, GID: st.Gid, Mtime: st.Mtim.Nano()}
		_ = unix.Lsetxattr(dir, state.XattrHoldStamp, []byte(stamp.String()), 0)
	}
}

// findRemovableDirectory returns the real path of the directory at path, if a hold has created it
// and nobody waits for its lock. Otherwise it returns "".
func findRemovableDirectory(path string) string {
	dir, err := pathInMount(path)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return ""
	}
	if _, err := unix.Getxattr(dir, state.XattrHoldStamp, nil); err != nil {
		return ""
	}
	var waiters [1]byte
	if _, err := unix.Getxattr(dir, state.XattrPrefix+"waiters", waiters[:]); err != nil || waiters[0] != '0' {
		return ""
	}
	return dir
}

// removeHoldDirectory asks the daemon to remove a directory that findRemovableDirectory has returned,
// unless it is locked or has been used. Unlike a check followed by rmdir(2), that cannot discard
// what an application is just setting up. If anything fails, the directory stays.
func removeHoldDirectory(dir string) {
	if dir == "" {
		return
	}
	file, err := lockfile.Of(dir)
	if err != nil {
		return
	}
	fd, err := openWithoutLock(file)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	_, err = WithSignalsBlocked(func() (ioc.Terms, error) { return ioc.CallTerms(fd, ioc.Terms{Op: ioc.RemoveHoldDirectory}) })
	if err != nil {
		return
	}

	// Wait until the kernel has forgotten the name.
	if parent, err := os.Open(filepath.Dir(dir)); err == nil {
		_ = parent.Sync()
		parent.Close()
	}
}

// removeUnusedDirectory removes path if it is a directory that a hold has created, and that nothing
// else has used. It leaves any other path alone.
func removeUnusedDirectory(path string) error {
	dir, err := filepath.EvalSymlinks(path)
	if err != nil || !isFlagSet(dir, state.XattrMadeByHold) || lockfile.IsKeyDirectory(dir) {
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
