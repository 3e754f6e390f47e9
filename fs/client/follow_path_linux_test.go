package client_test

import (
	"errors"
	"io/fs"
	"iter"
	"os"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/fs/client"
)

func firstError[T any](results iter.Seq2[T, error]) error {
	for _, err := range results {
		return err
	}
	return nil
}

func TestFollowingByPathUsesFileNamesAndCreatesNothing(t *testing.T) {
	dir := lockView + "/" + t.Name()
	nextValue := pullValues(t, client.FollowFile(t.Context(), dir+"/a b"))
	nextValues := pullValues(t, client.FollowValues(t.Context(), dir))
	mustBeValue(t, nextValue(), "")
	mustBeValues(t, nextValues(), nil)
	must(t, firstError(client.FollowMembers(t.Context(), dir)), nil)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("stat of the followed directory: %v, want it to be missing", err)
	}

	must(t, os.Mkdir(dir+".new", 0o755), nil)
	must(t, os.WriteFile(dir+".new/a b", []byte("1"), 0o644), nil)
	must(t, os.WriteFile(dir+".new/a%20b", []byte("2"), 0o644), nil)
	must(t, os.Rename(dir+".new", dir), nil)
	mustBeValue(t, nextValue(), "1")
	mustBeValues(t, nextValues(), map[string]string{"a b": "1", "a%20b": "2"})

	locks, err := client.OpenLocks(dir, client.LocksOptions{Lazy: true})
	must(t, err, nil)
	mustBeValues(t, pullValues(t, locks.WatchAll(t.Context()))(), map[string]string{"a b": "2"})
}

func TestFollowingByPathExplainsBadPaths(t *testing.T) {
	dir := lockView + "/" + t.Name()
	must(t, os.Mkdir(dir, 0o755), nil)
	must(t, os.WriteFile(dir+"/file", nil, 0o644), nil)

	must(t, firstError(client.FollowFile(t.Context(), dir)), syscall.EISDIR)
	must(t, firstError(client.FollowFile(t.Context(), dir+"/file/below")), syscall.ENOTDIR)
	must(t, firstError(client.FollowValues(t.Context(), dir+"/file")), syscall.ENOTDIR)
	must(t, firstError(client.FollowMembers(t.Context(), dir+"/file/below")), syscall.ENOTDIR)
	for _, elsewhere := range []string{t.TempDir(), posixView} {
		must(t, firstError(client.FollowFile(t.Context(), elsewhere+"/file")), client.ErrNotMounted)
		must(t, firstError(client.FollowValues(t.Context(), elsewhere)), client.ErrNotMounted)
	}
}
