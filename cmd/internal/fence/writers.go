package fence

import (
	"os"
	"path"
	"slices"
	"time"
)

// A Writer is one --fence-cgroup or --fence-command setting. It lets the guard stop processes that
// write on behalf of a lock's holder, but are neither the holder nor its descendants. It applies to
// the locks at or below Path. Value is the cgroup that contains these processes, or the command
// that stops them.
type Writer struct {
	Path  string // a path in the tree, such as "/vms"; includes everything below it
	Value string
}

// Writers holds all the --fence-cgroup settings or all the --fence-command settings, never a mix of
// the two. They tell the guard which additional processes to stop when it kills a lock's holder.
type Writers []Writer

// forPath returns the distinct values of the settings that apply to a file or one of its ancestors.
func (w Writers) forPath(file string) (values []string) {
	for at := path.Join("/", file); ; at = path.Dir(at) {
		for _, writer := range w {
			if writer.Path == at && !slices.Contains(values, writer.Value) {
				values = append(values, writer.Value)
			}
		}
		if at == "/" {
			return values
		}
	}
}

// findMissingCgroups returns the directories in dirs that are not currently cgroups.
func findMissingCgroups(dirs []string) (missing []string) {
	for _, dir := range dirs {
		if _, err := os.Stat(dir + "/cgroup.procs"); err != nil && !slices.Contains(missing, dir) {
			missing = append(missing, dir)
		}
	}
	return missing
}

// MissingCgroups returns the configured cgroups that do not exist. The name may be misspelled, or
// the cgroup's first process may not have started yet.
func (c *Client) MissingCgroups() []string {
	var dirs []string
	for _, w := range c.config.Cgroups {
		dirs = append(dirs, w.Value)
	}
	return findMissingCgroups(dirs)
}

const missingCgroupWarning = "a --fence-cgroup cgroup does not exist; if the name is misspelled, fencing will leave its writers running"

// warningInterval is the minimum time between two warnings about the same missing cgroup.
const warningInterval = time.Minute

// checkCgroups logs a rate-limited warning for each missing cgroup that applies to a file being
// locked.
func (c *Client) checkCgroups(file string) {
	for _, dir := range findMissingCgroups(c.config.Cgroups.forPath(file)) {
		c.mu.Lock()
		isDue := time.Since(c.warnedAt[dir]) >= warningInterval
		if isDue {
			c.warnedAt[dir] = time.Now()
		}
		c.mu.Unlock()
		if isDue {
			c.config.Logger.Warn(missingCgroupWarning, "cgroup", dir, "path", file)
		}
	}
}
