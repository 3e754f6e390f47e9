package daemon

import (
	"errors"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/mountuse"
)

func TestMountsInUseStayRecordedAcrossRestarts(t *testing.T) {
	c := cluster.Config{Dir: filepath.Join(t.TempDir(), "data"), Bind: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler)}
	run := func(want bool, boot string, inUse map[uint64]bool, mounts ...mountuse.Mount) {
		t.Helper()
		node, err := cluster.Open(c)
		if err != nil {
			t.Fatal(err)
		}
		earlier, err := checkPreviousMounts(node, c.Dir, boot, func(m []mountuse.Mount) (mountuse.Users, error) {
			if inUse[m[0].ID] {
				return mountuse.Users{PIDs: []int{1}}, nil
			}
			return mountuse.Users{}, nil
		})
		if earlier.areUnused != want {
			t.Errorf("areUnused = %v (%s), want %v", earlier.areUnused, earlier.reason, want)
		}
		if err := errors.Join(err, earlier.recordWith(node, nil, mounts), node.Close()); err != nil {
			t.Fatal(err)
		}
	}
	a, b, d := mountuse.Mount{ID: 1, Path: "/a"}, mountuse.Mount{ID: 2, Path: "/b"}, mountuse.Mount{ID: 3, Path: "/d"}
	run(true, "b1", nil, a)
	run(false, "b1", map[uint64]bool{1: true}, b)
	run(false, "b1", map[uint64]bool{1: true}, d) // the mount from two daemons ago is still in use
	run(false, "b1", map[uint64]bool{3: true})
	run(true, "b1", nil, a)
	run(true, "b2", map[uint64]bool{1: true}) // after a reboot
}
