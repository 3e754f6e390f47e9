package fusemount

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

func TestReusedMountIDCountsAsUnmounted(t *testing.T) {
	fixture.NeedNamespaces(t)
	dir := t.TempDir()
	if err := unix.Mount("successor", dir, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Errorf("the successor was unmounted: %v", err)
		}
	}()
	p, err := mountinfo.Find(dir)
	if err != nil {
		t.Fatal(err)
	}
	ended := &Mount{point: p.Path, id: p.Mount.ID, connection: unix.Minor(p.Mount.Dev)}
	if !ended.AwaitUnmount() {
		t.Error("AwaitUnmount = false, although another mount has replaced this one")
	}
	if err := ended.Unmount(); err != nil {
		t.Error(err)
	}
}
