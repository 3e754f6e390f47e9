package control

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/fs/mountinfo"
)

// A Mount is one mount point of a daemon.
type Mount mountinfo.Mount

// ControlPath joins elem and returns the resulting path under the mount's .lockfs directory.
func (m Mount) ControlPath(elem ...string) string {
	return lockfile.Tree{Point: m.Point}.ControlPath(elem...)
}

// PathInMount converts a tree path to a path under the mount point.
func (m Mount) PathInMount(path string) string { return filepath.Join(m.Point, path) }

// Find returns the mount that contains path, and the corresponding path in the tree. The root's
// tree path is "", and an alias such as a@ex resolves to its file. Find fails if the mount shows
// only a subdirectory of the tree, as it may in a container.
//
// If path is empty, Find uses the first of these that exists: the mount named by LOCKFS_MOUNT, the
// mount that contains the working directory, or a mount of this host's only daemon.
func Find(op, path string) (Mount, string, error) {
	m, rel, err := Locate(op, path)
	if err == nil && m.Root != "/" {
		err = &exit.Error{Op: op, Path: m.Point, What: "only part of the lock tree is mounted here, as in a container",
			Do: "run the command where the whole tree is mounted", Code: exit.Unavailable}
	}
	return m, rel, err
}

// Locate is like Find, but also accepts a mount that exposes only part of the tree, as in a
// container. It is for callers that do not need .lockfs.
func Locate(op, path string) (Mount, string, error) {
	all, err := lockfile.Mounts()
	if err != nil {
		return Mount{}, "", exit.Of(op, path, err)
	}
	var mounts []Mount
	for _, m := range all {
		mounts = append(mounts, Mount(m))
	}

	m, rel, err := findMount(op, path, mounts)
	if err != nil {
		return Mount{}, "", err
	}
	if whole, exists := lockfile.WholeMount(mountinfo.Mount(m), all); exists {
		m = Mount(whole)
	}
	return m, rel, nil
}

// MountVariable returns the path in LOCKFS_MOUNT, or "".
func MountVariable() string {
	text := os.Getenv("LOCKFS_MOUNT")
	if path, err := input.Path(text); err == nil {
		return path
	}
	return input.Value(text) // the mount lookup will report the problem
}

func findMount(op, path string, mounts []Mount) (Mount, string, error) {
	if path == "" {
		path = MountVariable()
	}
	if path == "" {
		if cwd, err := os.Getwd(); err == nil {
			if m, _, ok := innermostMount(mounts, cwd); ok {
				return m, "", nil
			}
		}

		if whole := slices.DeleteFunc(slices.Clone(mounts), func(m Mount) bool { return m.Root != "/" }); len(whole) > 0 {
			mounts = whole
		}
		switch {
		case len(mounts) == 0:
			start, advice := "start one with lockfs mount DIR", "if its daemon is running, lockfs status shows what it is waiting for"
			if hasService() {
				start = "start the service with systemctl start lockfs"
			}
			if op == "status" {
				advice = "for the service, see systemctl status lockfs"
			}
			return Mount{}, "", &exit.Error{Op: op, What: "no lockfs mount on this host",
				Do: start + "; " + advice, Code: exit.Unavailable}
		case len(mounts) > 1 && !haveOneDaemon(op, mounts):
			if _, err := mounts[0].Status(op); errors.Is(err, syscall.ENOMEM) {
				return Mount{}, "", err
			}
			return Mount{}, "", &exit.Error{Op: op, What: "several lockfs daemons have mounts on this host",
				Do: "set LOCKFS_MOUNT to the mount point of one of them", Code: exit.Usage}
		}
		return PreferUnrestricted(op, mounts), "", nil
	}

	real, err := resolvePath(path)
	if err != nil {
		return Mount{}, "", exit.Of(op, path, err)
	}
	if m, rel, ok := innermostMount(mounts, real); ok {
		return m, resourceOf(real, rel), nil
	}
	return Mount{}, "", notMountedError(op, path, mounts)
}

// notMountedError returns the error for a path that is outside all lockfs mounts. The message
// points out that the path may be correct and its daemon may not be running.
func notMountedError(op, path string, mounts []Mount) error {
	e := &exit.Error{Op: op, Path: path, What: "not in a lockfs mount, because no daemon is running here, or it is not ready yet",
		Do: "see systemctl status lockfs, or start one with lockfs mount DIR", Code: exit.Unavailable, Err: lockfile.ErrNotMounted}
	if len(mounts) > 0 {
		e.What, e.Do = "not in a lockfs mount", "if the path is right, its daemon is not running; otherwise use a path below a mount point, such as "+mounts[0].Point
	}
	return e
}

// hasService reports whether this machine runs systemd and has the lockfs service's configuration
// file.
func hasService() bool {
	return syscall.Access("/run/systemd/system", 0) == nil && syscall.Access("/etc/lockfs/lockfs.toml", 0) == nil
}

// PreferUnrestricted picks one of a daemon's mounts. It returns the first that is not read-only and
// does not squash users (as with squash-root), because only such a mount accepts all commands. If
// there is none, it returns the first mount.
func PreferUnrestricted(op string, mounts []Mount) Mount {
	if len(mounts) > 1 {
		for _, m := range mounts {
			if status, err := m.Status(op); err == nil && status.Get("restrictions") == "" {
				return m
			}
		}
	}
	return mounts[0]
}

// haveOneDaemon reports whether the same daemon serves all the given mounts. Their mount views need
// not be the same.
func haveOneDaemon(op string, mounts []Mount) bool {
	first := ""
	for _, m := range mounts {
		status, err := m.Status(op)
		if errors.Is(err, syscall.ENOMEM) { // a squashed mount whose user is at its memory limit
			continue
		}
		// Include the cluster, because daemons in different containers may have the same PID.
		daemon := status.Get("pid") + " " + status.Get("cluster")
		isOtherDaemon := first != "" && daemon != first
		if err != nil || status.Get("pid") == "" || isOtherDaemon {
			return false
		}
		first = daemon
	}
	return first != ""
}

// resolvePath makes a path absolute and follows symbolic links in the part of it that exists.
func resolvePath(path string) (string, error) {
	abs, err := lockfile.Abs(path)
	if err != nil {
		return "", err
	}
	rest := ""
	for dir := abs; ; dir = filepath.Dir(dir) {
		real, err := filepath.EvalSymlinks(dir)
		if err == nil {
			return filepath.Join(real, rest), nil
		}
		if dir == "/" {
			return abs, nil
		}
		if errors.Is(err, syscall.ENOTCONN) { // a dead mount can still be matched by name
			if target, isLink := linkTarget(dir); isLink {
				return resolvePath(filepath.Join(target, rest))
			}
		}
		rest = filepath.Join(filepath.Base(dir), rest)
	}
}

// linkTarget returns the absolute path that a symbolic link contains, without looking it up.
func linkTarget(link string) (target string, isLink bool) {
	target, err := os.Readlink(link)
	if err != nil || filepath.IsAbs(target) {
		return target, err == nil
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(link))
	return filepath.Join(parent, target), err == nil
}

// innermostMount returns the innermost mount that contains an absolute path. It also returns the
// path relative to the root of the cluster's tree. If two mounts share a mount point, the later one
// wins.
func innermostMount(mounts []Mount, path string) (m Mount, rel string, ok bool) {
	for _, c := range mounts {
		r, err := filepath.Rel(c.Point, path)
		isOutside := err != nil || r == ".." || strings.HasPrefix(r, "../")
		hasDeeperMatch := ok && len(c.Point) < len(m.Point)
		if isOutside || hasDeeperMatch {
			continue
		}
		m, ok = c, true
		rel = strings.TrimPrefix(filepath.Join(c.Root, r), "/")
	}
	return m, rel, ok
}
