package fence

import (
	"os"
	"path"
	"slices"
	"time"
)

// A Writer tells the guard how to stop other processes that write on behalf of a lock's holder.
// These processes do not descend from the holder, so killing the holder would not stop them.
//
// Each Writer comes from one --fence-cgroup or --fence-command setting, and applies to the locks at
// or below Path. Value is the cgroup that contains the processes, or the command that stops them.
type Writer struct {
	Path  string // a path in the tree, such as "/vms"; includes everything below it
	Value string
}

// Writers holds all the --fence-cgroup settings or all the --fence-command settings, never a mix of
// the two. They tell the guard which additional processes to stop when it kills a lock's holder.
type Writers []Writer

// forPath returns the cgroups or commands that are configured for a file or for a directory above
// it, without duplicates.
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

// MissingCgroups returns the cgroups that are named by --fence-cgroup but do not exist. A cgroup
// can be missing because its name is misspelled, or because its first process has not started yet.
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

// checkCgroups is called when a file is being locked. It logs a rate-limited warning for each
// cgroup that --fence-cgroup associates with the file but that does not exist.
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
