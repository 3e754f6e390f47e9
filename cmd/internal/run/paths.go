package run

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/queue"
)

// pathInMount returns path as an absolute path, after checking that it is in a lockfs mount. It
// rejects aliases that specify a mode.
func pathInMount(path string) (string, error) {
	abs, err := lockfile.Abs(path)
	if err != nil {
		return "", exit.Of("run", path, err)
	}
	if _, _, err := control.Locate("run", abs); err != nil {
		if target, ok := missingTarget(abs); ok {
			return pathInMount(target)
		}
		return "", err
	}
	if control.IsAlias(abs) {
		suffix := abs[strings.LastIndexByte(abs, '@'):]
		word, _, _ := strings.Cut(suffix[1:], ",")
		if _, ok := queue.ParseMode(word); ok {
			return "", exit.Usagef("run", "%s names a mode: omit %s and pass -m %s", path, suffix, word)
		}
	}
	return abs, nil
}

// warnOfMissingDirectory warns if run is about to create a file for a path that ends with a slash.
// That is no error, because scripts may rely on the file.
func (o *options) warnOfMissingDirectory(path string) {
	createsFile := o.slots == 0 && !o.isAdoption()
	if !createsFile || !isSpelledAsDirectory(path) {
		return
	}
	file, err := pathInMount(path)
	if err != nil {
		return
	}
	_, err = os.Stat(file)
	if errors.Is(err, os.ErrNotExist) && unix.Access(filepath.Dir(file), unix.W_OK) == nil {
		output.Linef(os.Stderr, "lockfs: run %s: there is no such directory, so this creates and locks a regular file; "+
			"to lock a directory, create it first with mkdir; otherwise, omit the slash", path)
	}
}

// missingTarget returns the target of a dangling symbolic link, which is the file that opening the
// link with O_CREAT would create.
func missingTarget(link string) (target string, ok bool) {
	// ENOENT shows that the kernel would follow the link, and that there is no loop.
	if _, err := os.Stat(link); !errors.Is(err, os.ErrNotExist) {
		return "", false
	}
	target, err := os.Readlink(link)
	if !filepath.IsAbs(target) {
		dir, _ := filepath.Split(link)
		target = dir + target // lockfile.Abs resolves ".."
	}
	return target, err == nil
}
