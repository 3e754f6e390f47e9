package fence

import (
	"os"
	"path"
	"slices"
	"time"
)

// A Writer is a cgroup or a command of this host that stands for the processes that write under the
// locks of a path, when these are not the holder or its descendants.
type Writer struct {
	Path  string // in the tree, as "/vms"; it covers all below it
	Value string
}

// Writers are all settings of one kind.
type Writers []Writer

// forPath returns the values for the locks of a file.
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

// findMissingCgroups returns those of some directories that are no cgroup at present.
func findMissingCgroups(dirs []string) (missing []string) {
	for _, dir := range dirs {
		if _, err := os.Stat(dir + "/cgroup.procs"); err != nil && !slices.Contains(missing, dir) {
			missing = append(missing, dir)
		}
	}
	return missing
}

// MissingCgroups returns the cgroups of the settings that do not exist. One may be misspelt, or its
// first process may not have started yet.
func (c *Client) MissingCgroups() []string {
	var dirs []string
	for _, w := range c.config.Cgroups {
		dirs = append(dirs, w.Value)
	}
	return findMissingCgroups(dirs)
}

const missingCgroupWarning = "a --fence-cgroup cgroup does not exist; if the name is misspelled, fencing will leave its writers running"

// warningInterval is the least time between two warnings of grants about one cgroup.
const warningInterval = time.Minute

// checkCgroups warns of the missing cgroups of a lock that is being granted.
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
