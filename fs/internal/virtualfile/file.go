// Package virtualfile implements open files whose contents the daemon generates: the files under
// .lockfs, and the aliases name@events, name@token and name@sequencer. It defines the interface
// that a mount needs, and the two implementations shared by .lockfs and the aliases: [Text] and
// [NoticeStream].
package virtualfile

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/lockd"
)

// File is an open file whose contents the daemon generates.
type File interface {
	Read(c *lockd.Call, off uint64, buf []byte) (int, syscall.Errno)
	// Poll returns the events that poll(2) reports. kh and flags come from the POLL request, and
	// are meant for [conn.PollWaiters.NotePoll].
	Poll(kh uint64, flags uint32) uint32
	// Release closes the file.
	Release()
	// FixedBytes returns how much memory to charge to the user for as long as the file is open.
	FixedBytes() int
}

// Waker wakes the programs that poll a file. The mount implements it.
type Waker interface {
	Wake(w *conn.PollWaiters)
}

// WritableFile is a File that also accepts writes. Writes never block, and ignore the file offset.
type WritableFile interface {
	File
	Write(data []byte) (int, syscall.Errno)
}

// BlockSize is the block size that stat(2) reports for every file in a mount.
const BlockSize = 4096

// ShowSize sets the size that stat(2) reports for a virtual file. As in sysfs, it is always one
// block. With a size of 0, sendfile(2) would report end of file immediately, and busybox's cat(1)
// would print nothing.
func ShowSize(a *fuse.Attr) { a.Size, a.Blocks = BlockSize, BlockSize/512 }

// Text is a File with fixed contents, generated when it was opened.
type Text struct{ Bytes []byte }

func (t *Text) Read(_ *lockd.Call, off uint64, buf []byte) (int, syscall.Errno) {
	return copy(buf, t.Bytes[min(off, uint64(len(t.Bytes))):]), 0
}

func (t *Text) Poll(uint64, uint32) uint32 { return conn.PollReadable }
func (t *Text) FixedBytes() int            { return cap(t.Bytes) }
func (t *Text) Release()                   {}

// CheckReadOnly returns EPERM unless the open(2) flags request read-only access.
func CheckReadOnly(flags uint32) syscall.Errno {
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		return syscall.EPERM
	}
	return 0
}
