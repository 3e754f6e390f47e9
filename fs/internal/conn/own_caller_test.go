package conn

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/fusectl"
	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// A stalledFS reports each STATFS, and never answers it.
type stalledFS struct{ *testFS }

func (stalledFS) StatFs(<-chan struct{}, *fuse.InHeader, *fuse.StatfsOut) fuse.Status {
	fmt.Println("stalled")
	time.Sleep(time.Hour)
	return fuse.OK
}

func init() {
	// This server has no aborter, as if that had been killed with its container.
	children["stall-own-call"] = func(args []string) error {
		mount, err := fusemount.New(fusemount.Options{MountPoint: args[0]})
		if err != nil {
			return err
		}
		mount.DisarmAborter()
		fmt.Printf("connection %d\n", mount.ConnectionNumber())
		fs := newTestFS()
		fs.loop = NewLoop(mount, stalledFS{fs}, fs, Options{})
		go func() { _ = fs.loop.Serve() }()
		<-fs.loop.Ready()
		return fs.loop.AwaitEarlierRequests(context.Background())
	}
}

func TestDaemonDiesDuringACallToItsOwnMount(t *testing.T) {
	fixture.NeedFUSE(t)
	dir := t.TempDir()
	var out syncBuffer
	cmd := selfCommand("stall-own-call", dir)
	cmd.Stdout, cmd.Stderr = &out, t.Output()
	fixture.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = unix.Unmount(dir, unix.MNT_DETACH) })
	if !out.await("stalled", limit) {
		t.Fatalf("the server has not called its mount; it printed %q", out.String())
	}

	var connection uint32
	_, err := fmt.Sscan(out.after("connection "), &connection)
	fixture.Must(t, err)
	fixture.Must(t, cmd.Process.Kill())
	within(t, "the death of the server", func() { _ = cmd.Wait() }, func() {
		if abort, err := fusectl.OpenAbortSwitch(connection); err == nil {
			_, _ = abort.WriteString("1")
			abort.Close()
		}
	})
}
