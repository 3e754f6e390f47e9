package fs

import (
	"errors"
	"fmt"
	"iter"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/fusemount"
)

// MountOptions are the arguments of [Mount].
type MountOptions struct {
	Options
	MountPoint string
	AllowOther bool // let other users access the mount, if the machine permits it

	// OnMounted, if not nil, is called before any file on the mount can be opened. Its second
	// argument is true if other users may access the mount. If OnMounted returns an error, Mount
	// unmounts and returns that error.
	OnMounted func(mountPoint string, others bool) error

	// MakeWritable, if not nil, is called just before fusermount3 runs, which demands that the user
	// may write to the mount point. The function that it returns is called just afterward.
	MakeWritable func(mountPoint string) (restore func())
}

// Mounted is a mounted file system together with the loop that serves it.
type Mounted struct {
	fs    *FS
	mount *fusemount.Mount
	loop  *conn.Loop
	err   error         // result of the loop's Serve; valid once done is closed
	done  chan struct{} // closed when the loop has exited
}

// Mount mounts the file system and serves it in the background until it is unmounted or closed. It
// returns once the mount is usable. From then on, the host renews its lease only while the mount's
// request loop is responsive.
func Mount(o MountOptions) (*Mounted, error) {
	mount, err := fusemount.New(fusemount.Options{MountPoint: o.MountPoint, AllowOther: o.AllowOther, Logger: o.Logger,
		AllowAll: o.Restrictions.SquashAll, MakeWritable: o.MakeWritable})
	if err != nil {
		return nil, err
	}
	if o.OnMounted != nil {
		if err := o.OnMounted(mount.MountPoint(), mount.AllowOther()); err != nil {
			return nil, errors.Join(err, conn.NewLoop(mount, fuse.NewDefaultRawFileSystem(), nil, conn.Options{Logger: o.Logger}).Close())
		}
	}

	m := newMounted(o, mount)
	m.loop = conn.NewLoop(mount, m.fs, m.fs, m.fs.loopOptions())
	if err := m.connect(); err != nil {
		return nil, errors.Join(err, m.loop.Close())
	}

	m.startServing()
	select {
	case <-m.loop.Ready():
		if m.fs.emitter != nil {
			m.fs.emitter.Start()
		}
		return m, nil
	case <-m.done:
		if m.err == nil {
			return nil, fmt.Errorf("mount %s: another process unmounted it before it was ready", o.MountPoint)
		}
		return nil, m.err
	}
}

// newMounted returns a Mounted without a request loop. The caller must set the loop field.
func newMounted(o MountOptions, mount *fusemount.Mount) *Mounted {
	f := New(o.Options)
	f.dev = unix.Mkdev(0, mount.ConnectionNumber())
	return &Mounted{fs: f, mount: mount, done: make(chan struct{})}
}

// connect attaches the file system to the request loop, and subscribes it to the changes from the
// log.
func (m *Mounted) connect() error {
	f := m.fs
	f.kernel = mountedKernel{m.loop, m.MountPoint()}
	f.flockBlocker = f.newFlockBlocker()
	f.setOutputs(m.loop.Invalidations(), f.newEmitter(m.mount, m.loop))
	if err := f.staleSizes.Start(m.mount, pathByNumber, f.ctx.Done()); err != nil {
		return fmt.Errorf("mount %s: %w", m.MountPoint(), err)
	}
	f.unmountHooks = append(f.unmountHooks, f.hostMounts.add(f), f.host.AddProbe(m.loop.IsAlive))
	f.unmountHooks = append(f.unmountHooks, f.staleSizes.Close, f.flockBlocker.Close)
	if f.emitter != nil {
		f.unmountHooks = append(f.unmountHooks, f.emitter.Close)
	}
	return nil
}

// startServing runs the request loop in a new goroutine.
func (m *Mounted) startServing() {
	m.fs.fence.guardImportedHandles()
	m.fs.flockBlocker.Start()
	go func() {
		defer close(m.done)
		m.err = m.loop.Serve()
	}()
}

func (m *Mounted) FS() *FS { return m.fs }

// MountPoint returns the absolute path of the mount point, without symbolic links.
func (m *Mounted) MountPoint() string { return m.mount.MountPoint() }

// AllowOther reports whether other users may access the mount. They may only if
// MountOptions.AllowOther is set and the machine's FUSE configuration permits it.
func (m *Mounted) AllowOther() bool { return m.mount.AllowOther() }

// RequestCounts returns the number of requests of each kind that the kernel has sent: see
// [conn.Loop.RequestCounts].
func (m *Mounted) RequestCounts() iter.Seq2[string, uint64] { return m.loop.RequestCounts() }

// ParkedCount returns the number of requests that are waiting for a lock or for the cluster.
func (m *Mounted) ParkedCount() int { return m.loop.ParkedCount() }

// OpenFiles returns the number of files and directories that are open in the mount.
func (m *Mounted) OpenFiles() int { return m.fs.handles.len() }

// Done returns a channel that is closed when the mount is no longer served. Err then returns the
// reason.
func (m *Mounted) Done() <-chan struct{} { return m.done }

// Err returns the error that stopped the mount, or nil after an unmount or Close. It is valid once
// Done is closed.
func (m *Mounted) Err() error { return m.err }

// Unmount detaches the mount point. Files that are already open remain usable until they are
// closed.
func (m *Mounted) Unmount() error { return m.mount.Unmount() }

// Close unmounts the file system and aborts its FUSE connection. It does so even if files are open,
// and their locks are then released. It returns once the request loop has exited.
func (m *Mounted) Close() error {
	m.fs.channels.awaitDelivery()
	if m.fs.emitter != nil {
		m.fs.emitter.Close() // first, while the loop still serves its calls
	}
	m.fs.flockBlocker.Stop()
	err := m.loop.Close()
	<-m.done
	return err
}

// CheckMountPermission returns an error if this machine evidently does not let the process mount at
// the given directory. A nil result does not promise that Mount will succeed.
func CheckMountPermission(dir string) error { return fusemount.CheckPermission(dir) }
