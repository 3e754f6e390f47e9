package virtualfile

import (
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
)

// NoticeSource opens the streams of notices of one mount.
type NoticeSource struct {
	Host        *lockd.Host
	Permissions *permission.Checker
	Waker       Waker
}

// NoticeStream is an open name@events or .lockfs/events: the notices since its OPEN, one on each
// line. A READ consumes what it returns, and its offset does not matter.
type NoticeStream struct {
	source       *NoticeSource
	ino          uint64          // of the resource; 0: the whole tree
	reader       permission.User // that opened it
	subscription *notice.Subscription
	isBlocking   bool // reads wait
	waiters      conn.PollWaiters

	turn await.Turnstile // admits one reader at a time; guards rest
	rest []byte          // the part of the last line that was not read yet
}

// streamBytes is the memory of a stream, with its ring and the first notices.
const streamBytes = notice.UnchargedNotices + 16<<10

var _ File = (*NoticeStream)(nil)

// Subscribe opens a stream of notices. It contains those of resources that the caller could
// stat(2).
func (n *NoticeSource) Subscribe(c *lockd.Call, ino uint64, flags uint32) *NoticeStream {
	s := &NoticeStream{source: n, ino: ino, reader: n.Permissions.VisibilityOf(c).User, isBlocking: flags&syscall.O_NONBLOCK == 0}
	s.subscription = n.Host.Subscribe(s.filter())
	n.Host.AwaitWatches(c)
	return s
}

// filter returns the filter of the stream's subscription.
func (s *NoticeStream) filter() notice.Filter {
	return notice.Filter{Ino: s.ino, UID: s.reader.UID, IsVisible: permission.Visibility{Host: s.source.Host, User: s.reader}.CanSearchAll, Wake: s.WakePollers}
}

// Read returns as many whole lines as fit. It waits for the first one.
func (s *NoticeStream) Read(c *lockd.Call, _ uint64, buf []byte) (int, syscall.Errno) {
	if errno := s.turn.Enter(c, !s.isBlocking); errno != 0 {
		return 0, errno
	}
	defer s.turn.Leave()
	for {
		if n := s.readLines(buf); n > 0 {
			return n, 0
		}
		if !s.isBlocking {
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
func (s *NoticeStream) readLines(buf []byte) (n int) {
	for n < len(buf) {
		if len(s.rest) == 0 {
			next, ok := s.subscription.Next()
			if !ok {
				break
			}
			s.rest = append(next.Append(s.rest[:0]), '\n')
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

func (s *NoticeStream) Poll(kh uint64, flags uint32) uint32 {
	s.waiters.NotePoll(kh, flags)
	if s.subscription.HasNotice() {
		return conn.PollReadable
	}
	return 0
}

func (s *NoticeStream) Release() { s.subscription.Close() }

func (s *NoticeStream) FixedBytes() int { return streamBytes }

// WakePollers makes the programs that poll the stream look at it again.
func (s *NoticeStream) WakePollers() { s.source.Waker.Wake(&s.waiters) }

// StreamHandover is a NoticeStream as the next daemon gets it. Its fields follow the rules of
// fs.Handover.
type StreamHandover struct {
	Ino          uint64
	UID, GID     uint32
	Groups       []uint32
	NonBlocking  bool
	PollKey      uint64
	Rest         []byte
	Subscription notice.SubscriptionHandover
}

// Export returns the stream for the next daemon. For noticesByUser see notice.Subscription.Export.
func (s *NoticeStream) Export(noticesByUser map[uint32]int) *StreamHandover {
	return &StreamHandover{
		Ino: s.ino, UID: s.reader.UID, GID: s.reader.GID, NonBlocking: !s.isBlocking, PollKey: s.waiters.Key(), Rest: s.rest,
		Groups: s.reader.ListGroups(), Subscription: s.subscription.Export(noticesByUser),
	}
}

// Import returns a stream that the daemon before has exported.
func (n *NoticeSource) Import(x *StreamHandover) *NoticeStream {
	reader := permission.NewUser(x.UID, x.GID, x.Groups)
	s := &NoticeStream{source: n, ino: x.Ino, reader: reader, isBlocking: !x.NonBlocking, rest: x.Rest}
	s.waiters.NotePoll(x.PollKey, conn.PollScheduleNotify)
	s.subscription = n.Host.ImportSubscription(s.filter(), x.Subscription)
	return s
}
