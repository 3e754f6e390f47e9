package mountinfo

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestFindNamesTheMountOfADirectory(t *testing.T) {
	link := t.TempDir() + "/link"
	if err := os.Symlink("/proc/sys", link); err != nil {
		t.Fatal(err)
	}
	p, err := Find(link)
	if err != nil || p.Path != "/proc/sys" || (p.Mount.Point != "/proc" && p.Mount.Point != "/proc/sys") || p.Mount.Type != "proc" {
		t.Errorf("Find of a link to /proc/sys = %+v, %v; want /proc/sys on a proc mount", p, err)
	}
	if p, err = Find("/proc"); err != nil || !p.IsMountPoint() {
		t.Errorf("/proc is not found as a mount point: %+v, %v", p, err)
	}
	if _, err = Find("/proc/none"); !errors.Is(err, unix.ENOENT) {
		t.Errorf("a missing directory: %v, want ENOENT", err)
	}
}
