package daemon

import (
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/state"
)

// These warnings cover situations in which a lock would silently fail to exclude other hosts, or a
// lock file could not be created.

// warnOfMountPoint inspects a directory before the daemon mounts over it. While no daemon is
// running, programs can lock ordinary files in that directory, and such locks do not exclude other
// hosts. warnOfMountPoint logs a warning if such files exist or could be created.
func (d *daemon) warnOfMountPoint(dir string) {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, dir, unix.AT_STATX_DONT_SYNC, 0, &st) != nil || st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 {
		return // a previous daemon's mount might hang
	}

	if f, err := os.Open(dir); err == nil {
		defer f.Close()
		if names, _ := f.Readdirnames(5); len(names) > 0 {
			d.log.Warn("the mount hides local files; any locks that programs took on them while no daemon was running did not exclude other hosts",
				"mount", dir, "files", strings.Join(names, " "))
		}
	}

	isProtected := st.Attributes&unix.STATX_ATTR_IMMUTABLE != 0 || isOnReadOnlyMount(dir)
	if !isProtected && (len(d.o.Join) > 0 || d.host.View().HostCount() > 1) {
		d.log.Warn("while no daemon is running, programs can lock local files in the mount point; run chattr +i on it before the next start", "mount", dir)
	}
}

func isOnReadOnlyMount(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && fs.Flags&unix.ST_RDONLY != 0
}

// The daemon warns when the tree reaches fullPercent of its limit on files or bytes. It does not
// warn again until the tree has shrunk below emptyPercent of both limits.
const fullPercent, emptyPercent = 75, 70

// warnOfFullTree logs a warning when the tree nears its size limits. It is called after every
// applied log entry.
func (d *daemon) warnOfFullTree(uint64, []state.Change, []any) {
	v := d.host.View()
	nodes, bytes := v.Counts()
	l := v.Limits()
	switch percent := max(nodes*100/max(l.Nodes, 1), bytes*100/max(l.Bytes, 1)); {
	case percent < emptyPercent:
		d.isTreeFull.Store(false)
	case percent >= fullPercent && !d.isTreeFull.Swap(true):
		d.log.Warn("the tree is filling up, and no new lock files can be created once it is full; remove unused files, keep names that contain job "+
			"IDs in a directory with "+state.XattrEphemeral+"=1, or raise --max-nodes and --max-bytes",
			"files", nodes, "max-nodes", l.Nodes, "bytes", bytes, "max-bytes", l.Bytes)
	}
}
