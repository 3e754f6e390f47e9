package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
)

// virtualFile is an open file whose contents the daemon generates: a control file, or name@events, name@token or name@sequencer.
type virtualFile interface {
	read(c *lockd.Call, off uint64, buf []byte) (int, syscall.Errno)
	// poll returns the events that poll(2) reports. See [conn.PollWaiters.NotePoll] for its arguments.
	poll(kh uint64, flags uint32) uint32
	release()
}

// writableVirtualFile is a virtualFile that programs also write to. A write does not wait, and its offset does not matter.
type writableVirtualFile interface {
	virtualFile
	write(data []byte) (int, syscall.Errno)
}

// showVirtualSize sets the size that stat(2) shows of a virtual file. As in sysfs it is one block, whatever the file contains. If it were 0,
// sendfile(2) would report the end of the file at once, and cat(1) of busybox would print nothing.
func showVirtualSize(a *fuse.Attr) { a.Size, a.Blocks = blockSize, blockSize/512 }

// replyVirtual answers an OPEN with a virtual file.
func (f *FS) replyVirtual(in *fuse.OpenIn, file virtualFile, out *fuse.OpenOut) fuse.Status {
	out.OpenFlags = fuse.FOPEN_DIRECT_IO
	return f.addFile(in, file, out)
}

// textFile is a virtualFile whose text was made at the OPEN.
type textFile struct{ text []byte }

func (t *textFile) read(_ *lockd.Call, off uint64, buf []byte) (int, syscall.Errno) {
	return copyFrom(buf, t.text, off), 0
}

func (t *textFile) poll(uint64, uint32) uint32 { return pollReadable }
func (t *textFile) release()                   {}
