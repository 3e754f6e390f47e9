package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// A listingReader applies the lines of DIR/.lock@nl,follow=SUBJECT to a map. The daemon has all the
// rules, so the map outlasts a stream.
type listingReader struct {
	files     map[string]listedFile
	hadOutage bool // since the last stream that has reported a state

	state  keyState
	expiry time.Duration // of state, on the boottime clock
	latest *listing      // a copy of files; nil if that has changed
}

// followListing reports the directory's state for as long as one stream describes it. It always
// fails.
func (f *keyFollower) followListing(ctx context.Context) error {
	stream, target, err := f.openListing(ctx)
	if err != nil {
		return err
	}
	defer stream.close()

	checkedAt := boottime.Now()
	for {
		startedAt := boottime.Now()
		if err := f.lister.catchUp(stream); errors.Is(err, unix.ESTALE) {
			return errReplaced
		} else if err != nil {
			return err
		}
		// The daemon notices other changes of the path, but not that of a symbolic link.
		if startedAt-checkedAt >= directoryPollInterval {
			checkedAt = startedAt
			if now, err := statTarget(target.path); isMissing(err) || (err == nil && now != target) {
				return errReplaced
			}
		}
		state := f.lister.state
		if f.subject == fileSubject {
			if state, err = f.stateOfFile(state); err != nil {
				return err
			}
		}
		f.report(keyReport{state: state, expiry: f.lister.expiry})

		select {
		case <-stream.ready:
		case <-f.wake:
			f.currentRead = f.requestedRead.Load()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (f *keyFollower) openListing(ctx context.Context) (*eventStream, streamTarget, error) {
	endTurn, err := f.dir.takeTurn(ctx)
	if err != nil {
		return nil, streamTarget{}, err
	}
	defer endTurn()
	if exists, err := f.dir.checkMount(); err != nil {
		return nil, streamTarget{}, err
	} else if !exists {
		return nil, streamTarget{}, errNoDirectory
	}

	lockFile := filepath.Join(f.dir.path, directoryName)
	alias := lockFile + "@nl,follow=values"
	switch f.subject {
	case membersSubject:
		alias = lockFile + "@nl,follow=members"
	case fileSubject:
		alias += nameOption(f.file)
	}
	if f.lister.hadOutage {
		alias += ",resume"
	}
	var stream *eventStream
	target, err := statTarget(lockFile)
	if err == nil {
		stream, err = openEventsFile(alias, nil)
	}
	switch {
	case isMissing(err):
		err = errReplaced
	case errors.Is(err, unix.EINVAL):
		err = ErrOldDaemon
	}
	return stream, target, err
}

// catchUp applies the next report, if there is one.
func (r *listingReader) catchUp(stream *eventStream) error {
	startedAt := boottime.Now()
	for {
		line, isComplete := stream.takeLine()
		if isComplete {
			if r.apply(line, startedAt) {
				signal(stream.ready) // there may be another
				return nil
			}
			continue
		}
		// The daemon has a whole report ready before it sends the first byte.
		if err := stream.read(); errors.Is(err, unix.EAGAIN) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// apply reports whether a line ends a report. It ignores the lines and fields that it does not know.
func (r *listingReader) apply(line string, readAt time.Duration) (isLast bool) {
	switch kind, _, _ := strings.Cut(line, " "); kind {
	case "clear":
		r.clear()
	case "value":
		name, file := parseListedFile(line)
		if r.files[name] != file {
			r.files[name] = file
			r.latest = nil
		}
	case "gone":
		delete(r.files, ioc.Field(line, "name"))
		r.latest = nil
	case "end":
		if r.latest == nil {
			r.latest = &listing{files: maps.Clone(r.files)}
		}
		left, _ := strconv.Atoi(ioc.Field(line, "left"))
		r.state = listingState(r.latest)
		r.expiry = readAt + time.Duration(left)*time.Millisecond
		r.hadOutage = false
		return true
	case "unknown":
		r.state = keyState{outage: errNoList}
		r.expiry = 0
		r.hadOutage = true
		return true
	}
	return false
}

const errNoList = disconnectedError("this host has no contact with its cluster, or has only just regained it")

func (r *listingReader) clear() {
	r.files = map[string]listedFile{}
	r.latest = nil
}

func parseListedFile(line string) (name string, file listedFile) {
	for field, word := range ioc.Fields(line) {
		switch field {
		case "name":
			name = word
		case "host":
			file.host = word
		case "pid":
			file.pid, _ = strconv.Atoi(word)
		case "token":
			file.token, _ = strconv.ParseUint(word, 10, 64)
		case "data":
			file.value = word
		}
	}
	return name, file
}

// explainListingError describes an error that ends the follower of a directory.
func explainListingError(err error, dir string) error {
	switch errno, _ := errors.AsType[unix.Errno](err); errno {
	case unix.ENOTDIR:
		return fmt.Errorf("%w; a file is in the place of the directory or of a parent", errno)
	case unix.EACCES:
		return addOwnerAndMode(fmt.Errorf("this user cannot list the directory (%w)", errno), dir)
	case unix.EFBIG:
		return fmt.Errorf("the names and values in the directory exceed 16 MiB (%w); spread its keys over several directories", errno)
	default:
		return err
	}
}
