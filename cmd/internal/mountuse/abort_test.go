package mountuse

import (
	"fmt"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// mountSilent mounts a FUSE file system that never responds.
func mountSilent(t *testing.T, dir string) (m Mount, unmount func()) {
	t.Helper()
	fixture.NeedFUSE(t)
	device, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	fixture.Must(t, err)
	unmount = sync.OnceFunc(func() {
		_ = unix.Close(device)
		_ = unix.Unmount(dir, unix.MNT_DETACH) // FindUsers may have done so
	})
	t.Cleanup(unmount)
	fixture.Must(t, unix.Mount("silent", dir, "fuse.silent", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", device)))
	m, err = MountOf(dir)
	fixture.Must(t, err)
	return m, unmount
}

func TestOnlyOwnMountIsAborted(t *testing.T) {
	for _, test := range []struct {
		name                            string
		isReplaced, isCopy, isOldRecord bool
		isAborted                       bool
	}{
		{name: "the mount of the previous daemon", isAborted: true},
		{name: "a later mount with the same path and numbers", isReplaced: true},
		{name: "the data directory is a copy", isCopy: true},
		{name: "the record is of version 0.6", isOldRecord: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			point, data := t.TempDir(), t.TempDir()
			var record Record
			fixture.Must(t, record.SetDirectory(data))
			m, unmount := mountSilent(t, point)
			switch {
			case test.isReplaced:
				unmount()
				later, _ := mountSilent(t, point)
				m.ID, m.Dev = later.ID, later.Dev // the kernel reuses both, unless another mount intervenes
			case test.isCopy:
				data = t.TempDir()
			case test.isOldRecord:
				m.Serial = 0
			}
			record.Mounts = []Mount{m}
			fixture.Must(t, record.SetDirectory(data))

			unmountDead(record.Mounts[0])
			now, err := MountOf(point)
			fixture.Must(t, err)
			if isAborted := now.Dev != m.Dev || answers(point); isAborted != test.isAborted {
				t.Errorf("aborted = %v, want %v", isAborted, test.isAborted)
			}
		})
	}
}

func answers(point string) bool {
	answered, _ := statfs(point)
	return answered
}
