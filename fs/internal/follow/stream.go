package follow

import (
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/notice"
)

const (
	// maxSilence is the longest time between two reports, so that a reader can notice a frozen daemon.
	maxSilence = time.Second

	// These are the client memory of a stream, and of an entry in its list.
	streamBytes = 32<<10 + notice.UnchargedNotices
	entryBytes  = 192
)

// A Source opens the streams of one mount.
type Source struct {
	Host  *lockd.Host
	Hub   *Hub
	Waker virtualfile.Waker
}

// A Request says what a stream follows. It is handed over in a reload.
type Request struct {
	alias.Following
	Dir        uint64
	Path       string // of Dir; set by Open
	IsBlocking bool
}

// A Stream is an open DIR/.lock@nl,follow=SUBJECT.
type Stream struct {
	source       *Source
	request      Request
	reader       permission.User
	subscription *notice.Subscription // nil for values, which need no notices about locks
	openIndex    uint64               // of the view at the open; the stream ignores earlier edits

	waiters   conn.PollWaiters
	feedTopic atomic.Pointer[feed.Topic]
	wake      chan struct{} // for a blocking read
	timer     *time.Timer   // sets isDue
	isDue     atomic.Bool   // the next read reports even without news
	hasRest   atomic.Bool   // rest is not empty, or the stream has failed

	turn     await.Turnstile // serializes reads; guards the fields below
	progress progress
	rest     []byte // the unread part of the last report
	failure  syscall.Errno
	dueAt    time.Duration // when timer fires
	charge   memory.Charge
}

var _ virtualfile.File = (*Stream)(nil)

// Open starts a stream, if the reader may list the directory.
func (src *Source) Open(c *lockd.Call, r Request, reader permission.User) (*Stream, syscall.Errno) {
	v := src.Host.View()
	if errno := checkAccess(v.Node(r.Dir), reader); errno != 0 {
		return nil, errno
	}
	r.Path = v.Path(r.Dir)
	s := src.newStream(r, reader)
	s.openIndex = v.Index()
	s.progress.hadOutage = r.IsResume
	if s.subscription != nil {
		src.Host.AwaitWatches(c)
	}
	return s, 0
}

func (src *Source) newStream(r Request, reader permission.User) *Stream {
	s := &Stream{source: src, request: r, reader: reader, wake: make(chan struct{}, 1), charge: memory.Charge{UID: reader.UID}}
	s.progress = progress{list: list{entries: make(map[string]*entry)}, unsettled: make(map[string]bool), mustClear: true}
	s.progress.recheckPause = maxRecheckPause
	s.isDue.Store(true)
	s.timer = time.AfterFunc(maxSilence, func() {
		s.isDue.Store(true)
		s.Wake()
	})
	if r.Subject != alias.AllValues {
		s.subscription = src.Host.Subscribe(notice.Filter{Ino: r.Dir, UID: reader.UID, Wake: s.Wake})
	}
	src.Hub.add(s, src.Host.View())
	return s
}

func (s *Stream) follows(name string) bool { return s.request.Name == "" || s.request.Name == name }

// Read returns the next part of a report. If there is none, it waits, or fails with EAGAIN. A report
// itself can wait for up to a second for other hosts.
func (s *Stream) Read(c *lockd.Call, _ uint64, buf []byte) (int, syscall.Errno) {
	if errno := s.turn.Enter(c, !s.request.IsBlocking); errno != 0 {
		return 0, errno
	}
	defer s.turn.Leave()
	defer func() { s.hasRest.Store(len(s.rest) > 0 || s.failure != 0) }()

	for len(s.rest) == 0 {
		switch {
		case s.failure != 0:
			return 0, s.failure
		case s.mayHaveNews():
			s.prepareReport(c)
			if len(s.rest) == 0 && s.failure == 0 && !s.request.IsBlocking {
				return 0, syscall.EAGAIN
			}
		case !s.request.IsBlocking:
			return 0, syscall.EAGAIN
		case !await.DoneWhileIdle(c, s.wake):
			return 0, syscall.EINTR
		}
	}

	n := copy(buf, s.rest)
	s.rest = s.rest[n:]
	if len(s.rest) == 0 {
		s.rest = nil
		s.source.Host.Memory().Set(&s.charge, s.chargedBytes())
	}
	return n, 0
}

func (s *Stream) mayHaveNews() bool {
	return s.isDue.Load() || s.source.Hub.hasChanges(s) || (s.subscription != nil && s.subscription.HasNotice())
}

// prepareReport sets rest or failure, unless there is nothing to say.
func (s *Stream) prepareReport(c *lockd.Call) {
	host := s.source.Host
	s.rest, s.failure = s.nextReport(c, s.isDue.Swap(false))
	if host.Memory().TrySet(&s.charge, s.chargedBytes()) != nil {
		s.failure = syscall.ENOMEM
	}
	if s.failure != 0 {
		s.rest = nil
		s.progress = progress{}
		host.Memory().Set(&s.charge, 0)
		return
	}

	if s.source.Hub.hasChanges(s) { // those that arrived during the report have woken nobody
		s.Wake()
	}
	s.scheduleReport()
}

// scheduleReport sets the time of the next report, should nothing change.
func (s *Stream) scheduleReport() {
	now, p := s.source.Host.Now(), &s.progress
	if len(s.rest) > 0 {
		s.dueAt = now + maxSilence
		if left := s.source.Host.LeaseLeft(); left > 0 {
			s.dueAt = min(s.dueAt, now+left)
		}
	}
	if len(p.unsettled) > 0 && p.recheckAt > now {
		s.dueAt = min(s.dueAt, p.recheckAt)
	}
	s.timer.Reset(s.dueAt - now)
}

// chargedBytes counts the values too. The list shares them with the replicated state, but only until
// they are replaced, and the reader may never come back.
func (s *Stream) chargedBytes() int {
	p := &s.progress
	return cap(s.rest) + p.list.bytes + entryBytes*(len(p.list.entries)+len(p.unsettled))
}

// Poll can report a stream as readable although a read then finds no news.
func (s *Stream) Poll(kh uint64, flags uint32) uint32 {
	s.waiters.NotePoll(kh, flags)
	if s.hasRest.Load() || s.mayHaveNews() {
		return conn.PollReadable
	}
	return 0
}

// Wake makes the programs that wait for the stream check it again.
func (s *Stream) Wake() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
	s.source.Waker.Wake(&s.waiters)
	if topic := s.feedTopic.Load(); topic != nil {
		topic.NoteChange()
	}
}

// JoinFeed makes a feed report whenever the stream may have something to read.
func (s *Stream) JoinFeed(f *feed.Feed, tag uint64) {
	topic := f.Join(tag, s)
	s.feedTopic.Store(topic)
	topic.NoteChange()
}

// FeedStatus implements [feed.Request].
func (s *Stream) FeedStatus() feed.Status {
	if s.Poll(0, 0) == 0 {
		return feed.Status{Outcome: feed.Waiting}
	}
	return feed.Status{Outcome: feed.Ready}
}

func (s *Stream) Release() {
	s.timer.Stop()
	s.source.Hub.remove(s)
	if s.subscription != nil {
		s.subscription.Close()
	}
	if topic := s.feedTopic.Load(); topic != nil {
		topic.Leave()
	}
	s.source.Host.Memory().Set(&s.charge, 0)
}

func (s *Stream) FixedBytes() int { return streamBytes }

// Handover is a Stream's state in a reload. It follows the compatibility rules of fs.Handover. The
// list is not part of it: the next daemon sends the whole state again.
type Handover struct {
	Request     Request
	UID, GID    uint32
	Groups      []uint32
	PollKey     uint64
	FeedID, Tag uint64 // a FeedID of 0 means no feed
	Rest        []byte
	Failure     syscall.Errno
	IsKnown     bool
	HadOutage   bool
	ClearAt     time.Duration // the reader may have members that it should keep until then
	Edits       []EditHandover
}

// Export returns the stream's state for a reload.
func (s *Stream) Export() *Handover {
	p := &s.progress
	x := &Handover{
		Request: s.request, UID: s.reader.UID, GID: s.reader.GID, Groups: s.reader.ListGroups(), PollKey: s.waiters.Key(),
		Rest: s.rest, Failure: s.failure, IsKnown: p.isKnown, HadOutage: p.hadOutage, ClearAt: p.clearAt,
		Edits: s.source.Hub.exportEdits(s),
	}
	for _, e := range p.list.entries {
		x.ClearAt = max(x.ClearAt, e.keepUntil)
	}
	if topic := s.feedTopic.Load(); topic != nil {
		x.FeedID, x.Tag = topic.Export()
	}
	return x
}

// Import restores a stream that the previous daemon has exported.
func (src *Source) Import(x *Handover) *Stream {
	s := src.newStream(x.Request, permission.NewUser(x.UID, x.GID, x.Groups))
	src.Hub.importEdits(x.Request.Dir, x.Edits)
	s.rest = x.Rest
	s.failure = x.Failure
	s.progress.isKnown = x.IsKnown
	s.progress.hadOutage = x.HadOutage
	s.progress.clearAt = x.ClearAt
	s.waiters.NotePoll(x.PollKey, conn.PollScheduleNotify)
	return s
}
