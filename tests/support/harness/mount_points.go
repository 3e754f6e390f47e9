package harness

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

// TempDir is like t.TempDir, for a directory in which a test starts daemons of its own. Other users
// can enter it.
func TempDir(t testing.TB) string {
	t.Helper()
	dir := makePublicDir(t)
	t.Cleanup(func() { RemoveMountPoints(t, dir) })
	return dir
}

func makePublicDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "lockfs-test")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// RemoveMountPoints removes a directory with everything below it. That includes mounts, and the
// mount points that a daemon has made immutable.
func RemoveMountPoints(t testing.TB, dir string) {
	t.Helper()
	mounts, err := mountinfo.Read()
	if err != nil {
		t.Errorf("remove %s: %v", dir, err)
		return
	}
	for _, m := range slices.Backward(mounts) {
		if strings.HasPrefix(m.Point, dir+"/") {
			_ = unix.Unmount(m.Point, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // its daemon may have been first
		}
	}

	// A process that is still exiting can make these calls fail, and then leaves a few files behind.
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			clearImmutable(path)
		}
		return nil
	})
	_ = os.RemoveAll(dir)
}

// clearImmutable does what chattr -i does.
func clearImmutable(dir string) {
	const immutableFlag = 0x10 // FS_IMMUTABLE_FL of linux/fs.h
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	if flags, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS); err == nil && flags&immutableFlag != 0 {
		_ = unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, int(flags&^immutableFlag))
	}
}
