package conn

import (
	"errors"
	"log/slog"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/invalidation"
)

// notificationWriter writes notifications: messages to the kernel that answer no request.
type notificationWriter struct {
	device        *device
	directories   *directoryNotifier // set by INIT; nil if it could not be made
	valueObserver ValueObserver      // may be nil
	logger        *slog.Logger
}

// ValueObserver is implemented by a file system that tracks the files whose size in the kernel may
// be outdated.
type ValueObserver interface {
	// ValueUnknown is called if the kernel has not cached a file whose value has changed. The
	// kernel will request the current attributes.
	OnValueNotCached(ino uint64)
}

// NotifyPoll wakes all programs that poll the open file kh, because its events have changed. It is
// one write(2) of a few µs that never blocks, so any goroutine may call it, but not under a mutex.
// If kh is closed it does nothing.
func (w *notificationWriter) NotifyPoll(kh uint64) {
	var b [outHeaderSize + 8]byte
	native.PutUint64(b[outHeaderSize:], kh)
	_ = w.notify(codePoll, b[:]) // fails only after the connection has ended
}

// InvalInode drops the attributes of an inode from the kernel's cache. It also drops length bytes
// of its pages, beginning at offset. A length of 0 means up to the end, and an offset of -1 leaves
// the pages. If it drops pages, it blocks while a cached READ of the inode is unanswered, so
// callers should use Loop.Invalidations if they can. If the kernel has not cached the inode,
// InvalInode does nothing.
func (w *notificationWriter) InvalInode(ino uint64, offset, length int64) error {
	var b [outHeaderSize + 24]byte
	return w.notify(codeInvalInode, putInvalInode(b[:], ino, offset, length))
}

// putInvalInode writes the body of an InvalInode into a message and returns the message.
func putInvalInode(message []byte, ino uint64, offset, length int64) []byte {
	body := message[outHeaderSize:]
	native.PutUint64(body[0:], ino)
	native.PutUint64(body[8:], uint64(offset))
	native.PutUint64(body[16:], uint64(length))
	return message
}

// HasInode reports whether the kernel has cached an inode. It stores 0 bytes in the pages of the
// inode, which changes nothing. A directory has no pages: then the kernel answers EINVAL.
func (w *notificationWriter) HasInode(ino uint64) bool {
	var b [outHeaderSize + 24]byte
	native.PutUint64(b[outHeaderSize:], ino)
	putOutHeader(b[:], len(b), codeStore, 0)
	err := w.device.notify(b[:])
	return err == nil || errors.Is(err, unix.EINVAL)
}

// dropAttributes drops the attributes of an inode. It returns ENOENT if the kernel has not cached
// the inode.
func (w *notificationWriter) dropAttributes(ino uint64) error {
	var b [outHeaderSize + 24]byte
	message := putInvalInode(b[:], ino, -1, 0)
	putOutHeader(message, len(message), codeInvalInode, 0)
	return w.device.notify(message)
}

// InvalEntry drops a name of a directory from the kernel's cache, whether it is cached as present
// or as absent. flags is 0 or ExpireOnly. It blocks while the kernel holds the directory's lock for
// a request that is unanswered (LOOKUP of a new name, MKNOD, UNLINK, …), so callers should use
// Loop.Invalidations if they can. If the kernel has not cached the name or the directory,
// InvalEntry does nothing.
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

// notify writes a notification. Its body is already in the message, behind the room for the header.
func (w *notificationWriter) notify(code int32, message []byte) error {
	putOutHeader(message, len(message), code, 0)
	return ignoreNotCached(w.device.notify(message))
}

// ignoreNotCached returns the error of a notification, or nil if it only says that the kernel has
// not cached the inode or name.
func ignoreNotCached(err error) error {
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return nil
	}
	return err
}

// isConnected reports whether the kernel accepts notifications. Before INIT and after the end of
// the connection, recent kernels answer each notification with EINVAL, as if it were malformed. So
// isConnected sends one that is well-formed and changes nothing: no node has the ID 0.
func (w *notificationWriter) isConnected() bool { return errors.Is(w.dropAttributes(0), unix.ENOENT) }

// invalidate writes an invalidation of the queue. Without a connection the kernel has no cache, so
// a failure does not matter then.
func (w *notificationWriter) invalidate(v *invalidation.Invalidation) {
	var err error
	switch v.Kind {
	case invalidation.Inode, invalidation.Value:
		err = w.invalidateInode(v)
	case invalidation.Entry:
		// If the directory is not cached, neither is the name. That check needs no other thread.
		if !errors.Is(w.dropAttributes(v.Ino), unix.ENOENT) {
			err = w.InvalEntry(v.Ino, v.Name, v.Flags)
		}
	}
	if err != nil && !errors.Is(err, unix.ENODEV) && w.isConnected() {
		w.logger.Error("the kernel refused an invalidation", "node", v.Ino, "name", v.Name, "err", err)
	}
}

// invalidateInode drops the attributes and a range of the pages of an inode.
//
// The reply to a LOOKUP from before the change may still be on its way. The kernel has not cached
// the inode then, and would afterwards take the old attributes from that reply. It holds the
// directory's lock until it has done so, and the invalidation of an entry waits for that lock. So
// after such an invalidation the inode is either cached, or the kernel will get it from a later
// LOOKUP. The entry "." is never cached, so its invalidation has no other effect.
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
