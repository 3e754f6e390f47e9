package conn

import (
	"errors"
	"log/slog"
	"math"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/invalidation"
)

// notificationWriter writes notifications, which are unsolicited messages to the kernel.
type notificationWriter struct {
	device        *device
	directories   *directoryNotifier // set after INIT; nil if it could not be created
	valueObserver ValueObserver      // may be nil
	logger        *slog.Logger
}

// ValueObserver is an optional interface that tells a file system when a changed value needed no
// invalidation. The file system then knows that the kernel cannot have a stale size for that file.
type ValueObserver interface {
	// OnValueNotCached is called when a file's value has changed but the kernel has not cached the
	// file. The kernel will fetch the current attributes when it next needs them.
	OnValueNotCached(ino uint64)
}

// NotifyPoll wakes all programs that are polling the open file identified by kh. It makes a single
// non-blocking write(2) of a few µs, so any goroutine may call it, though not while holding a
// mutex. It does nothing if the file has been closed.
func (w *notificationWriter) NotifyPoll(kh uint64) {
	var b [outHeaderSize + 8]byte
	native.PutUint64(b[outHeaderSize:], kh)
	_ = w.notify(codePoll, b[:]) // fails only after the connection has ended
}

// InvalInode drops an inode's attributes from the kernel's cache, along with length bytes of cached
// pages starting at offset. If length is 0, the range extends to the end of the file. If offset is
// -1, no pages are dropped. InvalInode does nothing if the kernel has not cached the inode.
//
// Dropping pages blocks while a cached READ of the inode is pending. To avoid blocking, queue the
// invalidation with Loop.Invalidations instead.
func (w *notificationWriter) InvalInode(ino uint64, offset, length int64) error {
	var b [outHeaderSize + 24]byte
	return w.notify(codeInvalInode, putInvalInode(b[:], ino, offset, length))
}

// putInvalInode writes the body of an inode invalidation into message, and returns message.
func putInvalInode(message []byte, ino uint64, offset, length int64) []byte {
	body := message[outHeaderSize:]
	native.PutUint64(body[0:], ino)
	native.PutUint64(body[8:], uint64(offset))
	native.PutUint64(body[16:], uint64(length))
	return message
}

// HasInode reports whether the kernel has cached an inode. It probes by storing 0 bytes in the
// inode's page cache, which has no effect. EINVAL also counts as cached, because the kernel returns
// that error for a cached directory.
func (w *notificationWriter) HasInode(ino uint64) bool {
	var b [outHeaderSize + 24]byte
	native.PutUint64(b[outHeaderSize:], ino)
	putOutHeader(b[:], len(b), codeStore, 0)
	err := w.device.notify(b[:])
	return err == nil || errors.Is(err, unix.EINVAL)
}

// DropSize makes the next stat(2) of a file reach the daemon. It does not block.
//
// Where it can, it leaves the mode and the owner cached, so that the next open needs no GETATTR for
// its permission check. It stores 0 bytes beyond the end of the file, which the kernel treats like
// an empty write. Before Linux 5.16, that would extend the file; see fuse_write_update_attr.
func (l *Loop) DropSize(ino uint64) {
	if !l.AllowsDirectIOMmap() { // implies Linux 6.6
		_ = l.dropAttributes(ino) // fails only if there is nothing to drop
		return
	}
	var b [outHeaderSize + 24]byte
	native.PutUint64(b[outHeaderSize:], ino)
	native.PutUint64(b[outHeaderSize+8:], math.MaxInt32) // larger than any value
	_ = l.notify(codeStore, b[:])                        // fails only after the connection has ended
}

// dropAttributes drops the attributes of an inode. It returns ENOENT if the kernel has not cached
// the inode.
func (w *notificationWriter) dropAttributes(ino uint64) error {
	var b [outHeaderSize + 24]byte
	message := putInvalInode(b[:], ino, -1, 0)
	putOutHeader(message, len(message), codeInvalInode, 0)
	return w.device.notify(message)
}

// InvalEntry drops a directory entry, positive or negative, from the kernel's cache. It does
// nothing if the kernel has not cached the name or the directory. The flags must be 0 or
// ExpireOnly.
//
// InvalEntry blocks while the kernel has the directory locked for a pending request, such as MKNOD,
// UNLINK or the LOOKUP of a new name. To avoid blocking, queue the invalidation with
// Loop.Invalidations instead.
func (w *notificationWriter) InvalEntry(parent uint64, name string, flags uint32) error {
	b := make([]byte, outHeaderSize+16+len(name)+1)
	body := b[outHeaderSize:]
	native.PutUint64(body[0:], parent)
	native.PutUint32(body[8:], uint32(len(name)))
	native.PutUint32(body[12:], flags)
	copy(body[16:], name)
	if w.directories == nil {
		return w.notify(codeInvalEntry, b)
	}
	putOutHeader(b, len(b), codeInvalEntry, 0)
	return ignoreNotCached(w.directories.notify(b))
}

// notify fills in the header of a notification and writes it. message must consist of space for the
// header, followed by the body.
func (w *notificationWriter) notify(code int32, message []byte) error {
	putOutHeader(message, len(message), code, 0)
	return ignoreNotCached(w.device.notify(message))
}

// ignoreNotCached returns nil if a notification failed only because the kernel has not cached the
// inode or name. It returns any other error unchanged.
func ignoreNotCached(err error) error {
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return nil
	}
	return err
}

// isConnected reports whether the kernel accepts notifications. Recent kernels return EINVAL both
// for a malformed notification and for one that is sent before INIT or after the connection has
// ended. isConnected therefore sends one that is known to be well formed and harmless: an
// invalidation of node 0, which never exists.
func (w *notificationWriter) isConnected() bool { return errors.Is(w.dropAttributes(0), unix.ENOENT) }

// invalidate writes one queued invalidation to the kernel. Failures are ignored if the connection
// has ended, because the kernel then has no cache.
func (w *notificationWriter) invalidate(v *invalidation.Invalidation) {
	var err error
	switch v.Kind {
	case invalidation.Inode, invalidation.Value:
		err = w.invalidateInode(v)
	case invalidation.Entry:
		// If the directory is not cached, neither is the name. Checking that first avoids a switch
		// to the directoryNotifier's thread.
		if !errors.Is(w.dropAttributes(v.Ino), unix.ENOENT) {
			err = w.InvalEntry(v.Ino, v.Name, v.Flags)
		}
	}
	if err != nil && !errors.Is(err, unix.ENODEV) && w.isConnected() {
		w.logger.Error("the kernel refused an invalidation", "node", v.Ino, "name", v.Name, "err", err)
	}
}

// invalidateInode drops an inode's cached attributes and a range of its pages, after the file has
// changed.
//
// Even if the kernel has not cached the inode, it may be about to cache stale attributes from a
// LOOKUP reply that is still in flight. So we wait for any such LOOKUP and try again. To wait, we
// invalidate "." in the parent directory, which blocks on the directory lock that the LOOKUP holds.
// That entry is never cached, so there is no other effect.
func (w *notificationWriter) invalidateInode(v *invalidation.Invalidation) error {
	var b [outHeaderSize + 24]byte
	message := putInvalInode(b[:], v.Ino, v.Offset, v.Length)
	putOutHeader(message, len(message), codeInvalInode, 0)
	err := w.device.notify(message)
	if errors.Is(err, unix.ENOENT) && v.Dir != 0 && w.HasInode(v.Dir) {
		if err := w.InvalEntry(v.Dir, ".", ExpireOnly); err != nil {
			return err
		}
		err = w.device.notify(message)
	}
	if v.Kind == invalidation.Value && w.valueObserver != nil && errors.Is(err, unix.ENOENT) {
		w.valueObserver.OnValueNotCached(v.Ino)
	}
	return ignoreNotCached(err)
}
