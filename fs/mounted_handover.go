package fs

import (
	"context"
	"fmt"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/fusemount"
)

// This file has the three steps of a reload. The old daemon stops handling requests, so that its
// mounts do not change (Suspend). It then exports each as a Handover (Export), from which the new
// daemon rebuilds and serves it (Import).

// Suspend stops the given mounts so that another daemon can take them over. The caller must pass
// all mounts of one host. Programs notice only a pause; see [conn.Suspend]. Suspend also pauses the
// granting of locks, so that each lock request has either received its reply or is still waiting.
//
// After Suspend succeeds, the caller can suspend the host and export the mounts. It must finally
// call Resume or Abandon on each mount. On error, all mounts resume, and the error says what had
// not finished when ctx was done.
func Suspend(ctx context.Context, mounts []*Mounted) (err error) {
	defer func() {
		for i := 0; err != nil && i < len(mounts); i++ {
			mounts[i].Resume()
		}
	}()
	each := func(step func(*FS) error) error {
		for _, m := range mounts {
			if err := step(m.fs); err != nil {
				return fmt.Errorf("mount %s: %w", m.MountPoint(), err)
			}
		}
		return nil
	}

	// Control commands can be slow, so keep serving requests until they have finished.
	if err := each(func(f *FS) error {
		return awaitOperations(ctx, f.control.CommandsDone(), "a control command is still running")
	}); err != nil {
		return err
	}

	loops := make([]*conn.Loop, len(mounts))
	for i, m := range mounts {
		loops[i] = m.loop
		m.fs.backgroundOpens.pause()
		m.fs.host.PauseGrants()
	}
	err = conn.Suspend(ctx, loops, func(ctx context.Context) error {
		return each(func(f *FS) error { return f.pauseOwnCalls(ctx) })
	})
	if err != nil {
		return err
	}

	return each(func(f *FS) error {
		if err := f.channels.pause(ctx); err != nil {
			return fmt.Errorf("a package is still waiting for a commit: %w", err)
		}
		if err := f.scratchFiles.pause(ctx); err != nil {
			return fmt.Errorf("a scratch file is still being committed: %w", err)
		}
		f.emptyFiles.announcePendingCloses()
		if err := awaitOperations(ctx, f.control.CommandsDone(), "a control command is still running"); err != nil {
			return err
		}
		if err := awaitOperations(ctx, f.hostMounts.pendingOps.AllDone(), "the value of a closed file is still being committed"); err != nil {
			return err
		}
		for _, file := range filesOfKind[*generatedFile](&f.handles) {
			if err := file.prepareExport(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

// awaitOperations waits for background operations to finish, which they signal by closing the done
// channel. A nil channel means that none are running. If ctx is done first, awaitOperations returns
// an error that starts with the given description of the operations.
func awaitOperations(ctx context.Context, done <-chan struct{}, obstacle string) error {
	if done == nil {
		return nil
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%s: %w", obstacle, context.Cause(ctx))
	}
}

// Resume undoes a successful or failed Suspend: the mount serves requests again, and the host
// grants locks again. If the caller has also suspended the lockd.Host, it must resume the Host
// first.
func (m *Mounted) Resume() {
	m.fs.host.ResumeGrants()
	m.fs.backgroundOpens.resume()
	m.fs.channels.resume()
	m.fs.scratchFiles.resume()
	m.loop.Resume()
	m.fs.staleSizes.Gate.Resume()
	if m.fs.emitter != nil {
		m.fs.emitter.Resume()
	}
}

// DisarmAborter ensures that the mount's FUSE connection survives if this process is killed. Call
// it immediately after the new daemon has taken over the mount, and then call Abandon.
func (m *Mounted) DisarmAborter() { m.mount.DisarmAborter() }

// Abandon gives up this process's copy of a mount without disturbing the other daemon. The old
// daemon calls it on a suspended mount once the new daemon has taken over. The new daemon calls it
// on an imported mount that it has decided not to serve.
//
// It calls no method of the host, which may still be suspended.
func (m *Mounted) Abandon() {
	m.loop.Abandon()
	m.fs.cancel()
	m.fs.flockBlocker.Stop()
	go func() { // the emitter may be blocked on the suspended host
		if m.fs.emitter != nil {
			m.fs.emitter.Close()
		}
		m.fs.staleSizes.Close()
	}()
}

// Export returns the state that the new daemon needs to take over a suspended mount, and the
// descriptor of the FUSE device, which must be passed along with it. The host must be suspended
// too.
func (m *Mounted) Export() (h Handover, device int, err error) {
	var mount fusemount.Handover
	if mount, err = m.mount.Export(); err != nil {
		return Handover{}, -1, err
	}

	m.fs.kernelCache.Flush()
	h = Handover{Mount: mount, Loop: m.loop.Export(), View: m.fs.rules.name}
	m.fs.exportState(&h)
	return h, m.mount.Device(), nil
}

// Import rebuilds a mount that another daemon has exported with Mounted.Export. The handover, not
// the options, determines the mount point, the mount view and the users who have access. The host
// must already have imported its session, and must not have applied any log entry since.
//
// Nothing is sent to the kernel before Serve is called. Up to that point, the caller can discard
// the mount with Abandon, without affecting the other daemon. Import takes ownership of the device
// descriptor, and closes it on error.
func Import(o MountOptions, h Handover, device int) (*Mounted, error) {
	view, ok := ParseMountView(h.View)
	if !ok {
		_ = syscall.Close(device)
		return nil, fmt.Errorf("mount %s: this version of the program has no view %q", h.Mount.MountPoint, h.View)
	}
	if o.Restrictions.SquashAll != h.Mount.AllowAll {
		_ = syscall.Close(device)
		return nil, fmt.Errorf("mount %s: a reload cannot change whether all users are squashed", h.Mount.MountPoint)
	}

	mount, err := fusemount.Import(h.Mount, device, o.Logger)
	if err != nil {
		return nil, err
	}

	o.MountView = view
	m := newMounted(o, mount)
	m.loop, err = conn.ImportLoop(mount, m.fs, m.fs, m.fs.loopOptions(), h.Loop)
	if err != nil {
		return nil, err
	}
	if err := m.connect(); err != nil {
		m.Abandon()
		return nil, err
	}

	m.fs.host.Memory().Restore(func() { m.fs.importState(&h) })
	return m, nil
}

// Serve starts serving a mount that Import returned. It first replays the requests that were
// waiting in the previous daemon process, and calls caughtUp once each of them has finished or is
// waiting again.
func (m *Mounted) Serve(caughtUp func()) {
	m.fs.channels.watchAll()
	m.startServing()
	go func() {
		select {
		case <-m.loop.CaughtUp():
			m.fs.backgroundOpens.resume()
		case <-m.done:
		}
		caughtUp()
	}()
	go func() {
		select {
		case <-m.loop.Ready():
			m.fs.resumeEvents()
		case <-m.done:
		}
	}()
}
