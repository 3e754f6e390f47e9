package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// A keyFollower rereads a key after each of its events. Silence proves nothing once the host's
// lease has expired, so it also repeats its report with each new reading of the lease.
//
// For a whole directory, the daemon sends the changes instead; see follow_listing_linux.go.
type keyFollower struct {
	followedKey
	dir     *keyDirectory
	reports latestReport
	lister  *listingReader // nil for a key

	requestedRead atomic.Uint64 // counts the calls of requestRead
	wake          chan struct{}
	currentRead   uint64 // what requestedRead was before the latest read began
}

func newKeyFollower(d *keyDirectory, key followedKey) *keyFollower {
	f := &keyFollower{followedKey: key, dir: d, reports: make(latestReport, 1), wake: make(chan struct{}, 1)}
	if key.subject.isDirectory() || key.subject == fileSubject {
		f.lister = &listingReader{files: map[string]listedFile{}}
	}
	return f
}

// requestRead makes the follower read the key again, and returns the number of that read.
func (f *keyFollower) requestRead() uint64 {
	number := f.requestedRead.Add(1)
	signal(f.wake)
	return number
}

type keyReport struct {
	state  keyState
	read   uint64        // see keyFollower.requestRead
	expiry time.Duration // on the boottime clock; 0 if the state does not expire
	err    error
}

// A latestReport has one sender's latest report, unless that has been taken.
type latestReport chan keyReport

// await returns the next report, or an unknown state if the last one expires first.
func (reports latestReport) await(ctx context.Context, expiry time.Duration) keyReport {
	var expired, overdue <-chan time.Time
	if expiry != 0 {
		expired = time.After(expiry - boottime.Now())
	}
	for ctx.Err() == nil {
		select {
		case r := <-reports:
			if r.expiry == 0 || r.expiry > boottime.Now() {
				return r
			}
		case <-expired:
			// This second wait keeps a pause of our own process from being blamed on the daemon.
			overdue = time.After(cleanupTime)
		case <-overdue:
			return keyReport{}
		case <-ctx.Done():
		}
	}
	return keyReport{err: ctx.Err()}
}

// replace never blocks, so that a slow caller cannot keep a dead daemon's stream open.
func (reports latestReport) replace(r keyReport) {
	select {
	case <-reports:
	default:
	}
	reports <- r
}

func (f *keyFollower) report(r keyReport) {
	r.read = f.currentRead
	f.reports.replace(r)
}

func (f *keyFollower) run(ctx context.Context) {
	follow := f.followStream
	if f.subject == fileSubject {
		follow = f.followFile
	} else if f.subject.isDirectory() {
		follow = f.followListing
	}
	for {
		f.currentRead = f.requestedRead.Load()
		err := explainErrno(follow(ctx), connectionErrors)
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, errReplaced):
		case errors.Is(err, errNoDirectory):
			f.reportMissingDirectory(ctx)
		case isOutage(err), errors.Is(err, unix.ENOLCK), errors.Is(err, io.ErrUnexpectedEOF):
			f.reportOutage(ctx, err)
		case f.subject.isDirectory():
			f.report(keyReport{err: explainListingError(err, f.dir.path)})
			return
		default:
			f.report(keyReport{err: err})
			return
		}
	}
}

// reportOutage reports an unknown state, and waits until it is time to try again.
func (f *keyFollower) reportOutage(ctx context.Context, err error) {
	if !isOutage(err) {
		err = fmt.Errorf("%w (%w)", ErrDisconnected, err)
	}
	if f.lister != nil {
		f.lister.hadOutage = true
	}
	f.report(keyReport{state: keyState{outage: err}})
	deadMounts.noteFailure(f.dir.path, err)
	select {
	case <-time.After(outageRetryInterval):
	case <-ctx.Done():
	}
}

// A missing directory is polled. A stream of its parent would carry the events of all its siblings.
const (
	directoryPollInterval = time.Second
	directoryPollExpiry   = 5 * time.Second
)

var errNoDirectory = errors.New("the key's directory is missing")

// reportMissingDirectory reports a key without a file, and waits until it is time to look again.
func (f *keyFollower) reportMissingDirectory(ctx context.Context) {
	r := keyReport{expiry: boottime.Now() + directoryPollExpiry}
	if f.lister != nil {
		f.lister.clear()
		f.lister.hadOutage = false
	}
	if f.subject.isValue() {
		r.state = valueState(nil)
	} else if f.subject.isDirectory() {
		r.state = listingState(newListing())
	}
	f.report(r)
	select {
	case <-time.After(directoryPollInterval):
	case <-f.wake:
	case <-ctx.Done():
	}
}

// errReplaced means that a keyFollower needs a new stream.
var errReplaced = errors.New("the file was created, removed or replaced")

// A streamTarget is a key's file or, while that is missing, its directory.
type streamTarget struct {
	path   string
	device uint64
	inode  uint64
}

// keyEvents tells a keyFollower of the events about its key.
type keyEvents interface {
	ready() <-chan struct{}
	// take consumes some events, and reports whether they outdate the key's state.
	take() (isChanged bool, err error)
	close()
}

// A keyStream is the stream of events of one target, with what has been read since its open.
type keyStream struct {
	target    streamTarget
	events    keyEvents
	lease     lease.Reading
	state     keyState
	isCurrent bool // no event has outdated the state
}

// firstRecheckDelay is how long after an event a leader is read again. Further reads follow less
// and less often, because another host's list of holders can lag behind its events, or that host
// may not answer in time. No event marks the moment at which the list is right.
const firstRecheckDelay = 100 * time.Millisecond

// followStream reports the key's state for as long as one stream describes it. It always fails.
func (f *keyFollower) followStream(ctx context.Context) error {
	s, err := f.openStream(ctx)
	if err != nil {
		return err
	}
	defer s.events.close()

	pause := firstRecheckDelay
	for {
		if err := f.refresh(ctx, s); isMissing(err) {
			return errReplaced
		} else if err != nil {
			return err
		}
		f.report(keyReport{state: s.state, expiry: s.lease.Deadline})
		select {
		case <-s.events.ready():
			pause = firstRecheckDelay
		case <-f.wake:
			f.currentRead = f.requestedRead.Load()
			s.isCurrent = false
		case <-time.After(pause):
			pause = min(2*pause, s.lease.PollInterval())
			if f.subject == leaderSubject {
				s.isCurrent = false
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (f *keyFollower) openStream(ctx context.Context) (*keyStream, error) {
	endTurn, err := f.dir.takeTurn(ctx)
	if err != nil {
		return nil, err
	}
	defer endTurn()

	if exists, err := f.dir.checkMount(); err != nil {
		return nil, err
	} else if !exists {
		return nil, errNoDirectory
	}
	target, err := f.findTarget()
	if isMissing(err) {
		return nil, errReplaced
	} else if err != nil {
		return nil, err
	}
	events, err := f.subscribe(target)
	if isMissing(err) {
		return nil, errReplaced
	}
	return &keyStream{target: target, events: events}, err
}

func (f *keyFollower) subscribe(target streamTarget) (keyEvents, error) {
	if target.path != f.file {
		return joinDirectoryStream(target, filepath.Base(f.file))
	}
	stream, err := openEventsFile(f.file+"@events", nil)
	if err != nil {
		return nil, err
	}
	return fileEvents{stream: stream, subject: f.subject}, nil
}

func (f *keyFollower) findTarget() (streamTarget, error) {
	target, err := statTarget(f.file)
	if isMissing(err) {
		return statTarget(filepath.Join(f.dir.path, directoryName))
	}
	return target, err
}

func statTarget(path string) (streamTarget, error) {
	var st unix.Stat_t
	_, err := retryInterrupted(func() (any, error) { return nil, unix.Stat(path, &st) })
	return streamTarget{path: path, device: uint64(st.Dev), inode: st.Ino}, err
}

// refresh takes the stream's events, and brings its lease and its state up to date.
func (f *keyFollower) refresh(ctx context.Context, s *keyStream) error {
	endTurn, err := f.dir.takeTurn(ctx)
	if err != nil {
		return err
	}
	defer endTurn()

	if boottime.Now()-s.lease.PolledAt >= s.lease.PollInterval() {
		if s.lease, err = f.dir.queryLease(); err != nil {
			return err
		}
	}
	if isChanged, err := s.events.take(); err != nil {
		return err
	} else if isChanged {
		s.isCurrent = false
	}
	// The stream has no event for the renaming of a directory above.
	if target, err := f.findTarget(); err != nil {
		return err
	} else if target != s.target {
		return errReplaced
	}

	if s.isCurrent {
		return nil
	}
	s.isCurrent = true
	s.state, err = retryInterrupted(f.readState)
	switch {
	case s.target.path == f.file:
		return err
	case isMissing(err):
		return nil
	case err == nil: // the file has just been created
		return errReplaced
	default:
		return err
	}
}

// fileEvents is the stream of a key's own file. It implements keyEvents.
type fileEvents struct {
	stream  *eventStream
	subject subject
}

func (e fileEvents) ready() <-chan struct{} { return e.stream.ready }

func (e fileEvents) close() { e.stream.close() }

// take reads from the stream once.
func (e fileEvents) take() (isChanged bool, err error) {
	if err := e.stream.read(); errors.Is(err, unix.EAGAIN) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	signal(e.stream.ready) // there may be more

	for {
		line, isComplete := e.stream.takeLine()
		if !isComplete {
			return isChanged, nil
		}
		kind, _, _ := strings.Cut(line, " ")
		isChanged = isChanged || e.subject.isChangedBy(kind)
	}
}

func (s subject) isChangedBy(eventKind string) bool {
	switch eventKind {
	case "blocking", "deadlock", "jeopardy":
		return false
	case "granted", "converted", "released", "lost":
		return s == leaderSubject
	default:
		return true
	}
}

// readState returns the state of a key without a file along with any error.
func (f *keyFollower) readState() (keyState, error) {
	if f.subject.isValue() {
		value, err := readUnlockedValue(f.file)
		return valueState(value), err
	}

	// The value belongs to the leader if it was the writer both before and after the read.
	for {
		before, err := f.readStatus()
		if err != nil || !leaderState(before, nil).isPresent {
			return keyState{}, err
		}
		value, err := readUnlockedValue(f.file)
		if err != nil {
			return keyState{}, err
		}
		after, err := f.readStatus()
		if err != nil {
			return keyState{}, err
		}
		state := leaderState(after, value)
		if leaderState(before, value).equals(state) {
			return state, nil
		}
	}
}

func (f *keyFollower) readStatus() (fileStatus, error) {
	text, err := readFileWithFlags(f.file+statusSuffix, unix.O_SYNC) // for an exact "wrote"
	return parseStatus(string(text)), err
}
