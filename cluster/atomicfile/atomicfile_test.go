package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestWriteReplacesAFileWithoutFollowingALeftoverLink(t *testing.T) {
	dir := t.TempDir()
	name, other := filepath.Join(dir, "secret"), filepath.Join(dir, "other")
	if err := errors.Join(os.WriteFile(name, []byte("old"), 0o644), os.Symlink(other, name+".tmp"), Write(name, []byte("new"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(name); string(text) != "new" {
		t.Errorf("the file has %q, %v", text, err)
	}
	if info, err := os.Lstat(name); err != nil || info.Mode() != 0o600 {
		t.Errorf("Lstat = %v, %v; want a regular file with mode 0600", info, err)
	}
	if entries, err := os.ReadDir(dir); len(entries) != 1 {
		t.Errorf("the directory has %v, %v", entries, err)
	}
}

func TestFailedWriteLeavesNoTemporaryFile(t *testing.T) {
	name := t.TempDir()
	if Write(name, nil, 0o600) == nil {
		t.Error("a directory was replaced")
	}
	if _, err := os.Lstat(name + ".tmp"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Lstat of the temporary file = %v, want it not to exist", err)
	}
}
