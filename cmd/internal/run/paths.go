package run

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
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

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, os.ErrNotExist)
}

// missingTarget returns the target of a dangling symbolic link, which is the file that opening the
// link with O_CREAT would create.
func missingTarget(link string) (target string, ok bool) {
	// ENOENT shows that the kernel would follow the link, and that there is no loop.
	if !isMissing(link) {
		return "", false
	}
	target, err := os.Readlink(link)
	if !filepath.IsAbs(target) {
		dir, _ := filepath.Split(link)
		target = dir + target // lockfile.Abs resolves ".."
	}
	return target, err == nil
}
