package conn

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// ErrAborted says that the connection was aborted while its file system was still mounted: by a
// process, or by the kernel. The mount point then answers ENOTCONN.
var ErrAborted = errors.New("its connection was aborted")

// disconnectReason returns why the connection has ended: nil after Close and after an unmount, else an
// ErrAborted.
func (l *Loop) disconnectReason() error {
	if l.closing.Load() || l.mount.AwaitUnmount() {
		return nil
	}
	if timeout := l.handshake.requestTimeout; timeout > 0 {
		return fmt.Errorf("mount %s: %w; this kernel does that when a request waits for a lock for longer than %v; "+
			"to turn that timeout off run %s",
			l.mount.MountPoint(), ErrAborted, timeout, timeoutRemedy)
	}
	return fmt.Errorf("mount %s: %w", l.mount.MountPoint(), ErrAborted)
}

// Close unmounts and ends the connection, even if programs have files open there, and returns when
// Serve has. It cancels the handlers that wait; requests that have not been read fail. Open files
// answer ENOTCONN from then on. A request handler must not call Close. If the loop is suspended,
// Close resumes it first.
//
// Close fails if the mount point was unmounted by another process before, files are still open and
// Abort is not permitted. Serve then ends with the next request.
func (l *Loop) Close() error {
	l.Resume()
	root, reachable := l.mount.OpenRoot()
	err := l.mount.Unmount()
	if !l.serving.Load() {
		if reachable {
			_ = unix.Close(root)
		}
		l.closeDevice()
		return err
	}
	// The queue of invalidations must not hang in a write when the reading stops: the write may
	// wait for a directory that the kernel holds for a request which no goroutine would read.
	l.parked.cancelAll()
	l.invalidations.Close()
	l.closing.Store(true)
	if !reachable {
		return errors.Join(err, l.closeUnreachable())
	}
	// The reader sleeps in a read(2) that only a request ends. Closing the descriptor does not end
	// it, nor does a signal, since Go installs its handlers with SA_RESTART. So this statfs makes
	// the kernel send a request. (NOTIFY_RETRIEVE would cause one too, but only for regular files.)
	awake := make(chan struct{})
	go func() {
		defer close(awake)
		defer unix.Close(root)
		var st unix.Statfs_t
		_ = unix.Fstatfs(root, &st) // fails, as the connection ends
	}()
	<-l.done
	<-awake
	return err
}

// abortTimeout is how long Close waits for the end of a connection that it can neither wake nor
// abort.
const abortTimeout = time.Second

// closeUnreachable is Close for a mount that another process has unmounted already or has covered
// by another mount. If no file is open there, the connection has ended. Otherwise only an abort
// ends it.
func (l *Loop) closeUnreachable() error {
	select {
	case <-l.done:
		return nil
	default:
	}
	abortErr := l.mount.Abort()
	if abortErr == nil {
		<-l.done
		return nil
	}
	select {
	case <-l.done:
		return nil
	case <-time.After(abortTimeout):
		return fmt.Errorf("%w; programs have files open there; the mount ends when they next use or close them, or when this process exits",
			abortErr)
	}
}

// closeDevice closes the device, which ends the connection. No goroutine may read or reply.
func (l *Loop) closeDevice() {
	l.closeOnce.Do(func() {
		l.device.close()
		l.mount.StopAborter()
	})
}
