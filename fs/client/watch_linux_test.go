package client_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/lockfile"
)

func TestWatchReportsEventsAtAndBelowPath(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		file, other := filepath.Join(dir, "a"), filepath.Join(dir, "ab")
		for _, name := range []string{file, other} {
			if err := os.WriteFile(name, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		ofFile, ofDir := client.Watch(ctx, file), client.Watch(ctx, dir)
		for _, name := range []string{other, file} {
			l := mustLock(t, name, client.EX)
			must(t, l.SetValue([]byte("x")), nil)
			mustUnlock(t, l)
		}
		for events, want := range map[string][]string{
			"file": {"granted a", "value a", "released a"},
			"dir":  {"granted ab", "value ab", "released ab", "granted a", "value a", "released a"},
		} {
			seq := map[string]func(func(client.Event, error) bool){"file": ofFile, "dir": ofDir}[events]
			var got []string
			for event, err := range seq {
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, event.Kind+" "+filepath.Base(event.Path))
				if len(got) == len(want) {
					break
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("the events of the %s are %v, want %v", events, got, want)
			}
		}
	})
}

func TestContextCancelsWatch(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		ctx, cancel := context.WithCancel(t.Context())
		never := client.Watch(ctx, dir) // not iterated until after the cancellation
		events := client.Watch(ctx, dir)
		time.AfterFunc(20*time.Millisecond, cancel)
		for event, err := range events {
			must(t, err, context.Canceled)
			if err == nil {
				t.Errorf("got event %q, want only the cancellation", event.Line)
			}
		}
		for _, err := range never {
			must(t, err, context.Canceled)
		}
		for _, err := range client.Watch(t.Context(), filepath.Join(dir, "missing")) {
			must(t, err, os.ErrNotExist)
		}
	})
}

func TestObserveReportsEachLeader(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		file := filepath.Join(dir, "leader")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		a, err := client.Campaign(ctx, file, []byte("a"))
		if err != nil {
			t.Fatal(err)
		}
		next := make(chan *client.HeldLock)
		go func() {
			b, err := client.Campaign(ctx, file, []byte("b"))
			if err != nil {
				t.Error(err)
			}
			next <- b
		}()
		mustReceive(t, a.Blocked(), "another candidate waits")
		var seen []string
		for leader, err := range client.Observe(ctx, file) {
			if err != nil {
				t.Fatal(err)
			}
			if leader != nil {
				seen = append(seen, string(leader))
			}
			if string(leader) == "a" {
				mustUnlock(t, a)
			} else if string(leader) == "b" {
				mustUnlock(t, <-next)
			} else if len(seen) == 2 {
				break
			}
		}
		if !slices.Equal(seen, []string{"a", "b"}) {
			t.Errorf("observed leaders %q, want a and then b", seen)
		}
	})
}

// Part of the tree can be watched even if the rest is not mounted.
func TestWatchInContainer(t *testing.T) {
	const inside = "LOCKFS_CLIENT_TEST_CONTAINER"
	if os.Getenv(inside) == "" {
		cmd := exec.Command("unshare", "--mount", "sh", "-c", `umount /locks /posix && umount -l "$M" "$P" && exec "$0" -test.run=^TestWatchInContainer$`, os.Args[0])
		cmd.Env = append(os.Environ(), inside+"=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("running the test in a mount namespace: %v\n%s", err, out)
		}
		return
	}
	if tree, err := lockfile.Locate(boundPart); !errors.Is(err, lockfile.ErrPartlyMounted) {
		t.Fatalf("the whole tree is still mounted: %v, %v", tree, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	events := client.Watch(ctx, boundPart)
	l := mustLock(t, filepath.Join(boundPart, "container"), client.EX)
	mustUnlock(t, l)
	for event, err := range events {
		if err != nil {
			t.Fatal(err)
		}
		if event.Kind == "released" && event.Path == "/part/container" {
			break
		}
	}
	l = mustLock(t, boundPart, client.EX)
	mustUnlock(t, l)
	l, err := client.LockSlot(ctx, filepath.Join(boundPart, "slots"), 2)
	must(t, err, nil)
	mustUnlock(t, l)
}
