package client_test

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"testing"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func init() {
	slotBackends["mount"] = func(t *testing.T, n int) (*client.Slots, func(int)) {
		dir, slots := openNewSlots(t, lockView, n)
		return slots, func(slot int) {
			fixture.Must(t, exec.Command(harness.Binary(), "revoke", fmt.Sprint(dir, "/", slot)).Run())
		}
	}
}

func openNewSlots(t *testing.T, point string, n int) (string, *client.Slots) {
	t.Helper()
	top, err := os.MkdirTemp(point, "slots")
	fixture.Must(t, err)
	t.Cleanup(func() { fixture.NoLeaks(t) })
	slots, err := client.OpenSlots(top+"/app/partner", n, client.SlotsOptions{})
	fixture.Must(t, err)
	return top + "/app/partner", slots
}

func TestSlotsAreSharedWithTheCommand(t *testing.T) {
	dir, slots := openNewSlots(t, boundPart, 1)
	fixture.Must(t, os.Remove(dir)) // the next request creates it again
	run := func() error {
		return exec.Command(harness.Binary(), "run", "-n", "--slots", "1", dir, "--", "true").Run()
	}
	must(t, slots.Do(t.Context(), client.LockOptions{}, func(context.Context, *client.KeyLock) error {
		if run() == nil {
			t.Error("the command got a slot that is held")
		}
		return nil
	}), nil)
	must(t, run(), nil)
}

func TestSlotsKeepToTheLowerNumber(t *testing.T) {
	dir, _ := openNewSlots(t, lockView, 2)
	for requested, want := range map[int]int{1: 1, 3: 2} {
		slots, err := client.OpenSlots(dir, requested, client.SlotsOptions{})
		fixture.Must(t, err)
		var held []*client.KeyLock
		for range want {
			lock, err := slots.Lock(t.Context(), client.LockOptions{})
			fixture.Must(t, err)
			held = append(held, lock)
		}
		must(t, slots.Do(t.Context(), client.LockOptions{Try: true}, doNothing), client.ErrBusy)
		for _, lock := range held {
			must(t, lock.Unlock(), nil)
		}
	}
}

func TestOpenSlotsRefusesWrongNumberOrDirectory(t *testing.T) {
	dir, _ := openNewSlots(t, lockView, 2)
	_, err := client.OpenSlots(dir, 0, client.SlotsOptions{})
	must(t, err, fs.ErrInvalid)

	lazy, err := client.OpenSlots(t.TempDir()+"/partner", 2, client.SlotsOptions{Lazy: true})
	fixture.Must(t, err)
	must(t, lazy.Do(t.Context(), client.LockOptions{}, doNothing), client.ErrNotMounted)
}
