package discovery

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// errOtherView means that a path is in a mount with another view. Unlike a missing mount, which
// may be a daemon that has yet to start, that is always the user's mistake.
var errOtherView = errors.New("its mount does not have the lock view")

// checkMount checks the mount of a path that need not exist. It blocks while the daemon is frozen.
func checkMount(path string) error {
	dir := path
	for dir != filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && info.IsDir() {
			break
		}
		if err := lockfile.CheckMounted(dir); isOutage(err) {
			return err
		}
		dir = filepath.Dir(dir)
	}
	if err := lockfile.CheckMounted(dir); err != nil {
		return err
	}

	// Only the lock view has this alias. The second check rules out that the daemon has just unmounted.
	_, err := os.Stat(filepath.Join(dir, ".lock@nl,level=1"))
	if errors.Is(err, fs.ErrNotExist) && lockfile.CheckMounted(dir) == nil {
		return errOtherView
	}
	return nil
}

// maxSymlinks is the number of symbolic links that the kernel follows in one path.
const maxSymlinks = 40

// resolveLinksIntoMount follows the symbolic links that lie outside a mount, even if their target does
// not exist yet. Package client looks for the mount in a path's own directory.
func resolveLinksIntoMount(path string) string {
	for range maxSymlinks {
		link := strings.TrimRight(path, "/")
		dir, _ := filepath.Split(link)
		target, err := os.Readlink(link)
		if err != nil || !errors.Is(lockfile.CheckMounted(dir+"."), lockfile.ErrNotMounted) {
			break
		}
		path = target
		if !filepath.IsAbs(target) {
			path = dir + target
		}
	}
	return path
}

func isOutage(err error) bool {
	return isAny(err, client.ErrDisconnected, client.ErrNotMounted, syscall.EIO, syscall.ENOTCONN, syscall.ECONNABORTED)
}

func isAny(err error, targets ...error) bool {
	for _, target := range targets {
		if errors.Is(err, target) {
			return true
		}
	}
	return false
}

// describeOutage returns the cause of an error for which isOutage is true.
func describeOutage(err error) string {
	switch {
	case errors.Is(err, client.ErrNotMounted):
		return "the path is not in a lockfs mount, or its daemon is not running"
	case isAny(err, syscall.ENOTCONN, syscall.ECONNABORTED):
		return exit.Of("", "", syscall.ENOTCONN).Error() // it has advice for a container
	case errors.Is(err, syscall.EIO):
		return client.ErrDisconnected.Error()
	default:
		return causeOf(err).Error()
	}
}

func otherViewError(op, path string) *exit.Error {
	return &exit.Error{Op: op, Path: path, What: errOtherView.Error(), Do: "use the same path in a mount that has it", Code: exit.Unavailable}
}

// causeOf strips the operation and the path from an error, because our messages start with their own.
func causeOf(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return e.Err
	}
	return err
}
