package fs

import (
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/requestline"
	"github.com/lockfs/lockfs/lockd/memory"
)

// A requestFile is an open descriptor for a channel's requests.
type requestFile struct {
	writeOnlyFile
	channels *channels
	channel  *channel // nil if it had ended before the last reload

	mu     sync.Mutex // the kernel sends one WRITE at a time, so nobody waits for it
	lines  requestline.Splitter
	charge memory.Charge // for lines
}

// write makes the requests in data, and returns how many bytes it has consumed. Like a write to a
// non-blocking pipe, it stops early if the program has too many unread answers.
func (r *requestFile) write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	c := r.channels.channelCall(&in.InHeader)
	ch := r.channel
	if errno := ch.checkSender(c.PID); errno != 0 {
		return 0, fuse.Status(errno)
	}

	// One write can bring thousands of new keys.
	c.Umask = sync.OnceValue(func() uint32 { return permission.ReadUmask(c.PID) })

	rest := data
	for len(rest) > 0 && ch.feed.HasRoomForAnswers() {
		line, after, isComplete := r.takeLine(rest)
		if isComplete {
			ch.handleLine(c, line)
		}
		rest = after
	}
	if len(rest) > 0 && len(rest) == len(data) {
		return 0, fuse.EAGAIN
	}
	return uint32(len(data) - len(rest)), fuse.OK
}

func (r *requestFile) takeLine(data []byte) (_ requestline.Line, rest []byte, isComplete bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	line, rest, isComplete := r.lines.Next(data, r.admitLine)
	r.channels.host.Memory().Set(&r.charge, cap(r.lines.Start))
	return line, rest, isComplete
}

// admitLine decides whether an unfinished line may grow. The caller must hold mu.
func (r *requestFile) admitLine(size int) syscall.Errno {
	const escapedSize, otherFieldsSize = len(`\000`), 2048
	if size > escapedSize*int(r.channels.host.View().Limits().ValueLen)+otherFieldsSize {
		return syscall.EFBIG
	}
	return errno(r.channels.host.Memory().TrySet(&r.charge, size), treeCall)
}

func (r *requestFile) flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	r.channel.noteClose(r.channels.call(&in.InHeader, cancel))
	return fuse.OK
}

// release drops an unfinished line.
func (r *requestFile) release(uint64) {
	r.channels.host.Memory().Set(&r.charge, 0)
	r.channel.countDescriptor(-1)
}

func (r *requestFile) fixedBytes() int { return fileBytes }

func (r *requestFile) export(map[uint32]int) FileHandover {
	r.mu.Lock()
	defer r.mu.Unlock()
	x := &RequestsHandover{Lines: r.lines}
	if r.channel != nil && !r.channel.isEnded() {
		x.FeedID = r.channel.feed.ID()
	}
	return FileHandover{Requests: x}
}
