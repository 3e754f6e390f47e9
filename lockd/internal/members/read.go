package members

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

const (
	// maxWait is how long a read waits for all hosts together. A later answer serves the next read.
	maxWait = time.Second
	// silentHostWait takes the place of maxWait for a host that has not answered in time before. It is
	// not zero, so that the first read after that host's return can be complete.
	silentHostWait = 100 * time.Millisecond
)

// A File is a file with a value, and the session of the other host that has it in PW or EX.
type File struct {
	Node    *state.Node
	Session uint64
}

// A Request describes one read of a directory.
type Request struct {
	View  *state.View
	Files []File // as of View
	// WatchedSince is the log entry since which other hosts have relayed the directory's notices to
	// this host without a break, or 0 if they don't.
	WatchedSince uint64
	// IsSync makes the read use only answers to questions that are asked after it has begun.
	IsSync bool
}

// Find returns the writer of each file of the request. It blocks for at most a second.
func (c *Cache) Find(request Request) []Writer {
	c.mu.Lock()
	r := read{Request: request, cache: c, lastEarlierQuestion: c.lastQuestion, givenUp: make(map[uint64]bool)}
	c.mu.Unlock()

	// A second round is needed if the read has joined a question that does not cover its files.
	deadline := time.Now().Add(maxWait)
	for time.Now().Before(deadline) {
		waits := r.askHosts(deadline)
		if len(waits) == 0 {
			break
		}
		for _, w := range waits {
			r.await(w)
		}
	}
	return r.collectWriters()
}

// A read is a call of Find in progress.
type read struct {
	Request
	cache               *Cache
	lastEarlierQuestion uint64          // the last question that started before the read
	givenUp             map[uint64]bool // the sessions that have not answered
}

type wait struct {
	question *question
	until    time.Time
}

// isAnswered reports whether the record of a file, which may be nil, is good enough for the read.
// The caller must hold Cache.mu.
func (r *read) isAnswered(file File, record *fileRecord) bool {
	if record == nil || record.session != file.Session || record.generation < file.Node.Generation {
		return false
	}
	if record.question > r.lastEarlierQuestion {
		return true
	}
	wouldHaveHeard := r.WatchedSince != 0 && record.index >= max(r.WatchedSince, r.cache.gapIndex)
	return !r.IsSync && wouldHaveHeard && record.index >= record.outdatedAt
}

// askHosts starts or joins a question to each host that has files without an answer.
func (r *read) askHosts(deadline time.Time) (waits []wait) {
	c := r.cache
	c.mu.Lock()
	defer c.mu.Unlock()

	unanswered := make(map[uint64][]*state.Node)
	for _, file := range r.Files {
		if !r.isAnswered(file, c.files[file.Node.Ino]) && !r.givenUp[file.Session] {
			unanswered[file.Session] = append(unanswered[file.Session], file.Node)
		}
	}

	for session, nodes := range unanswered {
		host := c.hostOf(session)
		w := wait{question: host.pending, until: deadline}
		if host.isSilent && w.question != nil {
			r.givenUp[session] = true
			continue
		}
		if w.question == nil {
			w.question = c.startQuestion(r.View, session, nodes)
		}
		if soon := time.Now().Add(silentHostWait); host.isSilent && soon.Before(deadline) {
			w.until = soon
		}
		waits = append(waits, w)
	}
	return waits
}

func (r *read) await(w wait) {
	timer := time.NewTimer(time.Until(w.until))
	defer timer.Stop()
	select {
	case <-w.question.done:
		r.givenUp[w.question.session] = w.question.err != nil
	case <-timer.C:
		r.givenUp[w.question.session] = true
		r.cache.noteSilence(w.question)
	}
}

func (r *read) collectWriters() []Writer {
	c := r.cache
	c.mu.Lock()
	defer c.mu.Unlock()

	writers := make([]Writer, len(r.Files))
	now := c.cfg.Now()
	for i, file := range r.Files {
		record := c.files[file.Node.Ino]
		if record == nil {
			continue
		}
		record.usedAt = now
		if r.isAnswered(file, record) {
			writers[i] = record.writer
		} else {
			writers[i] = r.lastKnownWriter(file, record)
		}
	}
	return writers
}

// lastKnownWriter returns the writer of a file whose host has not answered. Like a status, it goes
// by that host's report of the lock. The caller must hold Cache.mu.
func (r *read) lastKnownWriter(file File, record *fileRecord) Writer {
	report := reportedWriter(r.View, file)
	if report == nil {
		return Writer{}
	}

	isSameLock := record.session == file.Session && record.writer.Token == report.Token && !record.hasEnded()
	mayBeSuccessors := r.IsSync && record.generation < file.Node.Generation
	if !isSameLock || mayBeSuccessors {
		return Writer{}
	}
	return record.writer
}

// maxReportsScanned bounds the search for a writer's report, which only NL and CR locks can precede.
const maxReportsScanned = 1024

func reportedWriter(v *state.View, file File) *state.Report {
	for report := range v.HeldReports(file.Node.Ino, maxReportsScanned) {
		if report.Session == file.Session && report.Mode.Writes() {
			return report
		}
	}
	return nil
}

// ProcessOf returns the value of Writer.PID for a reported lock.
func ProcessOf(report *state.Report) uint32 {
	if report.Tgid != 0 {
		return report.Tgid
	}
	return report.PID
}
