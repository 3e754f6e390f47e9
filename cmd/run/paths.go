package run

import (
	"strings"

	"github.com/lockfs/lockfs/cmd/client"
	"github.com/lockfs/lockfs/cmd/exit"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/queue"
)

// pathInMount returns the absolute path of a name in a lockfs mount. It refuses aliases that name a mode.
func pathInMount(path string) (string, error) {
	abs, err := lockfile.Abs(path)
	if err != nil {
		return "", exit.Of("run", path, err)
	}
	if _, _, err := client.Locate("run", abs); err != nil {
		return "", err
	}
	if client.IsAlias(abs) {
		suffix := abs[strings.LastIndexByte(abs, '@'):]
		word, _, _ := strings.Cut(suffix[1:], ",")
		if _, ok := queue.ParseMode(word); ok {
			return "", exit.Usagef("run", "%s names a mode: omit %s and give -m %s", path, suffix, word)
		}
	}
	return abs, nil
}
