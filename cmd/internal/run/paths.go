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

// pathInMount returns the absolute path of a name in a lockfs mount. It refuses aliases that name a
// mode.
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

// missingTarget returns the target of a symbolic link that leads to no file. An open that creates
// the file makes that target.
func missingTarget(link string) (target string, ok bool) {
	// so the kernel would follow it, and there is no loop
	if _, err := os.Stat(link); !errors.Is(err, os.ErrNotExist) {
		return "", false
	}
	target, err := os.Readlink(link)
	if !filepath.IsAbs(target) {
		target = filepath.Dir(link) + "/" + target // lockfile.Abs resolves ".."
	}
	return target, err == nil
}
