// Package virtualfile has the open files whose contents the daemon generates: the files of .lockfs,
// and name@events, name@token and name@sequencer. It defines what a mount needs of such a file, and
// has the two kinds that both .lockfs and the aliases use: a [Text] and a [NoticeStream].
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
	// Poll returns the events that poll(2) reports. See [conn.PollWaiters.NotePoll] for its
	// arguments.
	Poll(kh uint64, flags uint32) uint32
	// Release closes the file.
	Release()
	// FixedBytes returns the client memory that the contents take from the OPEN to the RELEASE.
	FixedBytes() int
}

// Waker wakes the programs that poll a file. The mount implements it.
type Waker interface {
	Wake(w *conn.PollWaiters)
}

// WritableFile is a File that programs also write to. A write does not wait, and its offset does
// not matter.
type WritableFile interface {
	File
	Write(data []byte) (int, syscall.Errno)
}

// BlockSize is the size of a block that stat(2) shows for every file of a mount.
const BlockSize = 4096

// ShowSize sets the size that stat(2) shows of a virtual file. As in sysfs it is one block,
// whatever the file contains. If it were 0, sendfile(2) would report the end of the file at once,
// and cat(1) of busybox would print nothing.
func ShowSize(a *fuse.Attr) { a.Size, a.Blocks = BlockSize, BlockSize/512 }

// Text is a File whose text was made at the OPEN.
type Text struct{ Bytes []byte }

func (t *Text) Read(_ *lockd.Call, off uint64, buf []byte) (int, syscall.Errno) {
	return copy(buf, t.Bytes[min(off, uint64(len(t.Bytes))):]), 0
}

func (t *Text) Poll(uint64, uint32) uint32 { return conn.PollReadable }
func (t *Text) FixedBytes() int            { return cap(t.Bytes) }
func (t *Text) Release()                   {}

// CheckReadOnly returns EPERM unless the flags of an open(2) ask for reading only.
func CheckReadOnly(flags uint32) syscall.Errno {
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		return syscall.EPERM
	}
	return 0
}
