package fs

import (
	"context"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// OnUnmount must cancel a control command that is still running, rather than wait for it forever.
func TestUnmountCancelsControlCommand(t *testing.T) {
	r := newRig(t)
	f := New(Options{Host: r.host, HostMounts: r.hostMounts, Control: func(ctx context.Context, _ string) (string, error) {
		<-ctx.Done()
		return "", ctx.Err()
	}})
	fh := r.open(f, r.lookup(f, r.lookup(f, rootIno, ".lockfs"), "control"), syscall.O_WRONLY, 0, fuse.OK)
	r.write(f, fh, 0, "leave\n", 1, fuse.OK)
	f.OnUnmount()
}
