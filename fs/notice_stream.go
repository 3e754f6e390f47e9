package fs

import (
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/lockd"
)

// noticeStream is an open name@events or .lockfs/events: the notices since its OPEN, one on each line. A READ consumes what it returns,
// and its offset does not matter.
type noticeStream struct {
	fs           *FS
	ino          uint64 // of the resource; 0: the whole tree
	reader       opener // that opened it
	subscription *lockd.Subscription
	block        bool // reads wait
	waiters      conn.PollWaiters

	turn turnstile // admits one reader at a time; guards rest
	rest []byte    // the part of the last line that was not read yet
}

var _ virtualFile = (*noticeStream)(nil)

// subscribe opens a stream of notices. It contains those of resources that the caller could stat(2).
func (f *FS) subscribe(c *lockd.Call, ino uint64, flags uint32) *noticeStream {
	s := &noticeStream{fs: f, ino: ino, reader: f.visibilityOf(c).user, block: flags&syscall.O_NONBLOCK == 0}
	s.subscription = f.host.Subscribe(s.filter())
	f.host.AwaitWatches(c)
	return s
}

// filter returns the filter of the stream's subscription.
func (s *noticeStream) filter() lockd.Filter {
	return lockd.Filter{Ino: s.ino, UID: s.reader.uid, IsVisible: visibility{s.fs, s.reader}.canSearch, Wake: func() {
		if s.fs.loop != nil {
			s.waiters.Wake(s.fs.loop)
		}
	}}
}

// read returns as many whole lines as fit. It waits for the first one.
func (s *noticeStream) read(c *lockd.Call, _ uint64, buf []byte) (int, syscall.Errno) {
	if errno := s.turn.take(c, !s.block); errno != 0 {
		return 0, errno
	}
	defer s.turn.leave()
	for {
		if n := s.readLines(buf); n > 0 {
			return n, 0
		}
		if !s.block {
			return 0, syscall.EAGAIN
		}
		err := s.subscription.Wait(c)
		c.Proceed()
		switch err {
		case nil:
		case lockd.ErrInterrupted:
			return 0, syscall.EINTR
		default:
			return 0, 0 // the host is closed: the end of the stream
		}
	}
}

// readLines fills buf with lines. If even the first line does not fit, the next call continues it.
func (s *noticeStream) readLines(buf []byte) (n int) {
	for n < len(buf) {
		if len(s.rest) == 0 {
			notice, ok := s.subscription.Next()
			if !ok {
				break
			}
			s.rest = append(notice.Append(s.rest[:0]), '\n')
			if n > 0 && len(s.rest) > len(buf)-n {
				break
			}
		}
		copied := copy(buf[n:], s.rest)
		s.rest = s.rest[copied:]
		n += copied
	}
	return n
}

func (s *noticeStream) poll(kh uint64, flags uint32) uint32 {
	s.waiters.NotePoll(kh, flags)
	if s.subscription.Waiting() {
		return pollReadable
	}
	return 0
}

func (s *noticeStream) release() { s.subscription.Close() }
