package members

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// keepTime is how long a Cache keeps what it knows about a file or a host after the last use.
const keepTime = time.Minute

// A Writer is a PW or EX lock. The zero value means none. It is part of a handover.
type Writer struct {
	Token       uint64
	FirstCommit uint64 // the generation of the first value that was committed during the lock, or 0
	PID         uint32 // the holder's process; 0 if its daemon cannot see it
}

// HasWritten reports whether n's value was committed during the lock. The lock must have been held
// at some time after that commit.
func (w Writer) HasWritten(n *state.Node) bool {
	return w.FirstCommit != 0 && w.FirstCommit <= n.Generation
}

// A Query asks a host for its writers of some files.
type Query struct {
	Inos    []uint64
	Session uint64 // the query fails unless this is the host's session
	Index   uint64 // the log entry that the host must have applied before it answers
}

// Config configures a Cache. All fields are required.
type Config struct {
	// Ask returns one Writer for each file of the query.
	Ask     func(ctx context.Context, host string, q Query) ([]Writer, error)
	Now     func() int64
	Logger  *slog.Logger
	Stopped <-chan struct{} // when closed, stops the Cache's goroutines
}

// A Cache asks other hosts for their writers, and keeps the answers. It is safe for concurrent use.
type Cache struct {
	cfg   Config
	turns chan struct{} // semaphore of size maxQuestions

	mu           sync.Mutex
	files        map[uint64]*fileRecord // by inode number
	hosts        map[uint64]*hostRecord // by session
	lastQuestion uint64                 // questions are numbered in the order in which they start
	gapIndex     uint64                 // the last log entry up to which notices may have been missed
	isPruning    bool                   // the goroutine that forgets unused records is running
}

// A fileRecord exists from the first question about its file, so that it also records the notices
// that arrive before the answer.
type fileRecord struct {
	answer
	outdatedAt uint64 // the last log entry after which the file's host must be asked again
	endedAt    uint64 // the last log entry that announced the end of a write lock
	usedAt     int64
}

// An answer is what a host has said about one file.
type answer struct {
	writer     Writer
	session    uint64
	generation uint64 // of the value when the host was asked
	index      uint64 // see Query.Index
	question   uint64 // see Cache.lastQuestion
}

// New returns an empty Cache.
func New(cfg Config) *Cache {
	return &Cache{
		cfg:   cfg,
		turns: make(chan struct{}, maxQuestions),
		files: make(map[uint64]*fileRecord),
		hosts: make(map[uint64]*hostRecord),
	}
}

// NoteChange must be called for each applied change, before subscribers hear of it.
func (c *Cache) NoteChange(change *state.Change) {
	switch change.Kind {
	case state.NoticeRelayed:
		if change.Event == state.EventOverflow {
			c.NoteGap(change.Index)
		} else if endsWriteLock(change) {
			c.outdate(change.Ino, change.Index, true)
		}
	case state.NodeMoved: // it may come from a place that this host did not watch
		if change.Dir {
			c.NoteGap(change.Index)
		} else {
			c.outdate(change.Ino, change.Index, false)
		}
	case state.NodeRemoved:
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.files, change.Ino)
	}
}

func endsWriteLock(notice *state.Change) bool {
	switch notice.Event {
	case state.EventReleased, state.EventLost:
		return notice.Mode.Writes()
	case state.EventConverted:
		return !notice.Mode.Writes() // the notice has the new mode
	}
	return false
}

func (c *Cache) outdate(ino, index uint64, hasEnded bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	record := c.files[ino]
	if record == nil {
		return
	}
	record.outdatedAt = index
	if hasEnded {
		record.endedAt = index
	}
}

// NoteGap records that notices up to the given log entry may have been missed.
func (c *Cache) NoteGap(index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.gapIndex = max(c.gapIndex, index)
}

// startPruning makes sure that unused records are forgotten. The caller must hold mu.
func (c *Cache) startPruning() {
	if c.isPruning {
		return
	}
	c.isPruning = true
	go func() {
		for hasRecords := true; hasRecords; hasRecords = c.prune() {
			select {
			case <-time.After(keepTime):
			case <-c.cfg.Stopped:
				return
			}
		}
	}()
}

func (c *Cache) prune() (hasRecords bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cutoff := c.cfg.Now() - int64(keepTime)
	maps.DeleteFunc(c.files, func(_ uint64, f *fileRecord) bool { return f.usedAt <= cutoff })
	maps.DeleteFunc(c.hosts, func(_ uint64, h *hostRecord) bool { return h.askedAt <= cutoff })
	c.isPruning = len(c.files)+len(c.hosts) > 0
	return c.isPruning
}

// Handover is a known writer that is passed to the new daemon in a reload. That daemon serves its
// mounts before it can call other hosts, and would otherwise show a directory without its members.
// It is encoded with gob, so its field names must not change.
type Handover struct {
	Ino, Session, Generation uint64
	Writer                   Writer
}

// Export returns the writers that are not known to have ended.
func (c *Cache) Export() (known []Handover) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for ino, f := range c.files {
		if f.writer.Token != 0 && !f.hasEnded() {
			known = append(known, Handover{Ino: ino, Session: f.session, Generation: f.generation, Writer: f.writer})
		}
	}
	return known
}

// Import restores what the previous daemon exported. The hosts are still asked again.
func (c *Cache) Import(known []Handover) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.cfg.Now()
	for _, x := range known {
		c.files[x.Ino] = &fileRecord{answer: answer{writer: x.Writer, session: x.Session, generation: x.Generation}, usedAt: now}
		c.startPruning()
	}
}

// hasEnded reports whether a write lock has ended since the question was asked.
func (f *fileRecord) hasEnded() bool { return f.endedAt > f.index }
