package discovery

import (
	"context"
	"errors"
	"io/fs"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/keyname"
)

// An update is a state, unless one of its errors is set.
type update struct {
	state   state
	outage  error // the state is unknown for now
	failure error // the watch is over
}

// retryPause is the time between a failure and the next attempt to follow.
const retryPause = 200 * time.Millisecond

// A source reads the states of a path. It keeps doing so while a command runs, so that the next
// command gets the latest one.
type source struct {
	path         string
	wantsMembers bool

	target string // where path leads; set by follow
}

// start returns a channel that has the latest update, unless that has been taken.
func (s source) start(ctx context.Context) <-chan update {
	updates := make(chan update, 1)
	go s.follow(ctx, func(u update) { replace(updates, u) })
	return updates
}

// follow treats the path as a file until it turns out to be a directory, and the other way round.
// Before the daemon has started or the path is created, there is no telling which it will be.
func (s source) follow(ctx context.Context, send func(update)) {
	path := resolveLinksIntoMount(s.path)
	needsDirectory := s.wantsMembers || strings.HasSuffix(s.path, "/")
	isDirectory := needsDirectory
	for {
		s.target = path
		untilChange, cancel := context.WithCancelCause(ctx)
		if !needsDirectory && keyname.IsUnescaped(filepath.Base(path)) {
			s.target = control.ResolveKey(path)
			go cancelOnOtherFile(untilChange, cancel, path, s.target)
		}
		err := s.forward(untilChange, isDirectory, send)
		cancel(nil)

		switch {
		case errors.Is(context.Cause(untilChange), errOtherFile), errors.Is(err, errAppeared):
		case !isDirectory && errors.Is(err, syscall.EISDIR):
			isDirectory = true
		case isDirectory && !needsDirectory && errors.Is(err, syscall.ENOTDIR):
			isDirectory = false
		case errors.Is(err, errMayBeMountPoint):
			if !pause(ctx, retryPause) {
				return
			}
		default:
			send(update{failure: s.explain(err)})
			return
		}
	}
}

var errOtherFile = errors.New("the name stands for another file")

// keyPollInterval is how often watch checks what a name such as order:7 stands for.
const keyPollInterval = time.Second

// cancelOnOtherFile waits until an unescaped key stops resolving to file, as when an application
// sets its directory up after the watch has started.
func cancelOnOtherFile(ctx context.Context, cancel context.CancelCauseFunc, path, file string) {
	for pause(ctx, keyPollInterval) {
		if control.ResolveKey(path) != file && checkMount(path) == nil {
			cancel(errOtherFile)
		}
	}
}

// errMayBeMountPoint means that a supposed file's directory is in no mount. If the path is itself a
// mount point, that never changes, so waiting for it is not enough.
var errMayBeMountPoint = errors.New("the path may be a mount point")

// errAppeared means that an empty state may be from before the path was created.
var errAppeared = errors.New("the path has just appeared")

// forward sends the states and the outages, and returns the error that ends them.
func (s source) forward(ctx context.Context, isDirectory bool, send func(update)) error {
	// Package client can follow a path in the dlmfs view, but would take its lock to read it.
	mountErr := checkMount(s.target)
	if errors.Is(mountErr, errOtherView) {
		return mountErr
	}

	hasExisted := exists(s.target)
	for current, err := range s.states(ctx, isDirectory) {
		switch {
		case err == nil:
			if mountErr != nil { // the daemon was not running at the start
				if mountErr = checkMount(s.target); errors.Is(mountErr, errOtherView) {
					return mountErr
				}
			}
			hasExisted = hasExisted || len(current.entries) > 0
			if !hasExisted && exists(s.target) {
				return errAppeared
			}
			current.isMissing = !hasExisted
			send(update{state: current})
		case errors.Is(err, client.ErrNotMounted) && errors.Is(checkMount(s.target), errOtherView):
			return errOtherView
		case errors.Is(err, client.ErrNotMounted) && !isDirectory:
			if info, statErr := os.Stat(s.target); statErr == nil && info.IsDir() {
				return syscall.EISDIR
			}
			send(update{outage: err})
			return errMayBeMountPoint
		case isOutage(err):
			send(update{outage: err})
		default:
			return err
		}
	}
	return errors.New("the watch has ended")
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func (s source) states(ctx context.Context, isDirectory bool) iter.Seq2[state, error] {
	switch {
	case s.wantsMembers:
		return mapStates(client.FollowMembers(ctx, s.target), membersState)
	case isDirectory:
		return mapStates(client.FollowValues(ctx, s.target), valuesState)
	default:
		return mapStates(client.FollowFile(ctx, s.target), s.fileState)
	}
}

func mapStates[T any](results iter.Seq2[T, error], toState func(T) state) iter.Seq2[state, error] {
	return func(yield func(state, error) bool) {
		for result, err := range results {
			if !yield(toState(result), err) {
				return
			}
		}
	}
}

func (s source) fileState(value []byte) state {
	if len(value) == 0 {
		return state{}
	}
	return state{entries: []entry{{name: filepath.Base(s.path), value: string(value)}}}
}

func valuesState(values map[string][]byte) state {
	s := state{isDirectory: true}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		s.entries = append(s.entries, entry{name: name, value: string(values[name])})
	}
	return s
}

func membersState(members map[string]client.Leader) state {
	s := state{isDirectory: true}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		m := members[name]
		s.entries = append(s.entries, entry{name: name, value: string(m.Value), host: m.Host, pid: m.PID, token: m.Token})
	}
	return s
}

// explain returns the message and the exit code for an error that has ended the watch.
func (s source) explain(err error) error {
	e := &exit.Error{Op: "watch", Path: s.path, Err: err}
	switch {
	case errors.Is(err, errOtherView):
		return otherViewError("watch", s.path)
	case errors.Is(err, client.ErrUnsupported):
		return exit.DaemonTooOld("watch", s.path)
	case errors.Is(err, fs.ErrPermission):
		e.What = "no permission"
		e.Do = "watch needs to read the file, or to read and search the directory"
	case errors.Is(err, syscall.ENOTDIR):
		e.What = "a file is where a directory is needed"
		e.Do = "to follow a file, give its path without --members or a final /"
	case errors.Is(err, syscall.EFBIG):
		e.What = causeOf(err).Error()
	}
	return e
}
