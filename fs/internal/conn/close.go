package conn

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// ErrAborted means that a process or the kernel aborted the connection while the file system was
// still mounted. Accessing the mount point then fails with ENOTCONN.
var ErrAborted = errors.New("its connection was aborted")

// disconnectReason explains why the connection ended. It returns nil after Close or an unmount, and
// otherwise an error that wraps ErrAborted.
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

// Close unmounts the file system and closes the connection, even if programs have files open, and
// waits for Serve to return. Waiting handlers are canceled, unread requests fail, and further
// operations on open files fail with ENOTCONN. A suspended loop is resumed first. Request handlers
// must not call Close.
//
// If another process has unmounted the file system while files were open, Close has to abort the
// connection. It fails if the daemon lacks permission to do so. In that case, Serve keeps running
// until the next request arrives.
func (l *Loop) Close() error {
	l.Resume()
	watches := l.mount.FindWatches()
	defer watches.End()
	root, reachable := l.mount.OpenRoot()
	err := l.mount.Unmount()
	if !l.serving.Load() {
		if reachable {
			_ = unix.Close(root)
		}
		l.closeDevice()
		return err
	}

	// Stop the invalidations before the reader. An invalidation can block on a directory that the
	// kernel has locked for a request, and would hang forever if nobody read that request.
	l.parked.cancelAll()
	l.invalidations.Close()
	l.closing.Store(true)
	if !reachable {
		return errors.Join(err, l.closeUnreachable())
	}

	// The reader is blocked in read(2), and only a request can wake it. Closing the descriptor does
	// not, and neither does a signal, because Go installs its handlers with SA_RESTART. So call
	// statfs to make the kernel send a request. (NOTIFY_RETRIEVE works only for regular files.)
	awake := make(chan struct{})
	go func() {
		defer close(awake)
		defer unix.Close(root)
		// The mount has no path any more, and the caller's thread has its own descriptors.
		path := fmt.Sprint("/proc/self/fd/", root)
		l.ownCaller.do(func() { _ = unix.Statfs(path, new(unix.Statfs_t)) }) // fails, because the connection is being closed
	}()
	<-l.done
	<-awake
	return err
}

// abortTimeout is how long Close waits for the connection to end when it can neither wake the
// reader nor abort the connection.
const abortTimeout = time.Second

// closeUnreachable finishes Close for a mount that another process has already unmounted or mounted
// over. If no files are open, the connection has already ended. Otherwise it must be aborted.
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

// closeDevice closes the device, which ends the connection. No goroutine may still be reading
// requests or writing replies.
func (l *Loop) closeDevice() {
	l.closeOnce.Do(func() {
		l.device.close()
		l.ownCaller.close()
		l.mount.StopAborter()
	})
}
