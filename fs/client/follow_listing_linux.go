package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/boottime"
)

const valuesSuffix = "@nl,values"

// After a read, a listingReader rests for a multiple of the time that it took. That merges a burst of
// changes, and limits the cost of a large directory without delaying a small one.
const (
	restFactor = 3
	maxRest    = 250 * time.Millisecond
)

// defaultSessionTTL stands in for the real one while a directory has always been missing.
const defaultSessionTTL = 10 * time.Second

// A listingReader reads a directory's values or members for a keyFollower.
type listingReader struct {
	dir     string
	subject subject

	text    []byte
	present *listing // parsed from text
	roster  roster

	isDraining bool
	sessionTTL time.Duration
	readAt     time.Duration // on the boottime clock, as is restUntil
	restUntil  time.Duration
}

func newListingReader(dir string, what subject) *listingReader {
	return &listingReader{dir: dir, subject: what, present: newListing(), sessionTTL: defaultSessionTTL}
}

// checkDirectory fails unless the directory, which may be missing, is on a mount that can list it.
func (r *listingReader) checkDirectory(d *keyDirectory) (exists bool, _ error) {
	exists, err := d.checkMount()
	if err != nil || exists {
		return exists, err
	}
	// An older daemon must be refused now, and not when the directory appears. The search starts at the
	// directory again, because the whole mount may have been missing a moment ago.
	for path := r.dir; path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Stat(filepath.Join(path, directoryName+valuesSuffix)); !isMissing(err) {
			return path == r.dir, err
		}
	}
	return false, errNoLockView
}

// rest waits until it is time for another read, or until ctx is done.
func (r *listingReader) rest(ctx context.Context) {
	if left := r.restUntil - boottime.Now(); left > 0 {
		select {
		case <-time.After(left):
		case <-ctx.Done():
		}
	}
}

// isDue reports whether to read without an event. None marks a change of permissions, or the end of
// the roster's wait.
func (r *listingReader) isDue(l lease.Reading) bool {
	return boottime.Now()-r.readAt >= l.PollInterval()
}

func (r *listingReader) read(l lease.Reading) (keyState, error) {
	startedAt := boottime.Now()
	text, err := r.readText()
	if err != nil {
		return keyState{}, err
	}
	if !bytes.Equal(text, r.text) {
		r.text = text
		r.present = parseListing(string(text), r.subject)
	}
	if r.subject == membersSubject {
		if err := r.checkForDrain(); err != nil {
			return keyState{}, err
		}
	}
	r.readAt = boottime.Now()
	r.restUntil = r.readAt + min(restFactor*(r.readAt-startedAt), maxRest)
	r.sessionTTL = l.SessionTTL
	return r.stateOf(r.present), nil
}

func (r *listingReader) readText() ([]byte, error) {
	name := filepath.Join(r.dir, directoryName+valuesSuffix)
	fd, err := lockfile.OpenExisting(name, 0)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), name)
	defer file.Close()

	var text bytes.Buffer
	text.Grow(len(r.text) + 2*bytes.MinRead) // each read(2) is a request to the daemon
	_, err = text.ReadFrom(file)
	return text.Bytes(), err
}

// checkForDrain counts the start of the daemon's shutdown as a risk, because the members on this
// host step down then, while the directory can still be read.
func (r *listingReader) checkForDrain() error {
	isDraining, err := askIfDraining(r.dir)
	if isDraining && !r.isDraining {
		r.roster.noteRisk()
	}
	r.isDraining = isDraining
	return err
}

// stateOf returns what to report if these files are present.
func (r *listingReader) stateOf(present *listing) keyState {
	if r.subject == valuesSubject {
		return listingState(present)
	}
	if members := r.roster.update(present, boottime.Now(), r.sessionTTL); members != nil {
		return listingState(members)
	}
	return keyState{outage: errAwaitingMembers}
}

const errAwaitingMembers = disconnectedError("no member has registered since the outage")

// explain describes an error that ends a follower.
func (r *listingReader) explain(err error) error {
	switch errno, _ := errors.AsType[unix.Errno](err); errno {
	case unix.EINVAL:
		return noListingsError{}
	case unix.ENOTDIR:
		return fmt.Errorf("%w; a file is in the place of the directory or of a parent", errno)
	case unix.EACCES:
		return addOwnerAndMode(fmt.Errorf("this user cannot list the directory (%w)", errno), r.dir)
	case unix.EFBIG:
		return fmt.Errorf("the names and values in the directory exceed 16 MiB (%w); spread its keys over several directories", errno)
	default:
		return err
	}
}

// maxEventReads is enough to empty a stream, unless events arrive as fast as they are read.
const maxEventReads = 1024

// directoryEvents is the stream of a directory that is being listed. It implements keyEvents.
type directoryEvents struct {
	fileEvents
	roster *roster
}

// take empties the stream, so that one listing serves all of its events.
func (e directoryEvents) take() (isChanged bool, _ error) {
	for range maxEventReads {
		if err := e.stream.read(); errors.Is(err, unix.EAGAIN) {
			return isChanged, nil
		} else if err != nil {
			return false, err
		}
		for kind := range e.takeBuffered {
			// An outage need not make a read fail. Members step down before their lease has expired,
			// and this process may have been paused throughout.
			if kind == "jeopardy" || kind == "safe" {
				e.roster.noteRisk()
				isChanged = true
			} else if e.subject.isChangedBy(kind) {
				isChanged = true
			}
		}
	}
	signal(e.stream.ready) // there may be more
	return isChanged, nil
}
