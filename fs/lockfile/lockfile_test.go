package lockfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestParentOfFollowsEveryLink(t *testing.T) {
	dir, other := t.TempDir(), t.TempDir()
	if err := errors.Join(os.Symlink("second", dir+"/first"), os.Symlink(other+"/missing", dir+"/second")); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{dir + "/first": other, dir + "/missing": dir, "missing": "."} {
		if got := filepath.Clean(parentOf(path)); got != want {
			t.Errorf("%s would be made in %s, want %s", path, got, want)
		}
	}
}
