package client

import (
	"bytes"
	"context"
	"errors"
	"io"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// Watch yields the events for a file, or for a directory and everything below it, starting at the
// time of the call. If path is the mount point, it also yields events about hosts. If the caller
// falls behind, events are dropped and replaced by one whose Kind is "overflow". The watch stops
// when the caller stops iterating or ctx is done. If the file is removed, it ends with ESTALE.
//
// Every watch yields "jeopardy" when this host loses contact with its cluster, and "safe" when it is
// back. It starts with a "blocking" event if one of the caller's own locks is blocking a request.
//
//	for event, err := range client.Watch(ctx, "/locks/db") {
//		if err != nil {
//			return err // includes cancellation of ctx
//		}
//		fmt.Println(event.Kind, event.Path)
//	}
//
// Watch ends with an error if the daemon restarts. To follow a value through restarts, use
// [Locks.Watch].
//
// Watch needs read permission on path. In the posix view, it also needs a mount of the whole tree.
func Watch(ctx context.Context, path string) iter.Seq2[Event, error] {
	s, err := openEvents(path)
	forget := func() bool { return true }
	if err == nil {
		forget = context.AfterFunc(ctx, s.close) // in case the caller never iterates
	}

	return func(yield func(Event, error) bool) {
		if err != nil {
			yield(Event{}, pathError("watch", path, err, requestErrors))
			return
		}
		defer s.close()
		defer forget()
		for {
			line, err := s.next(ctx)
			if err != nil {
				yield(Event{}, pathError("watch", path, err, requestErrors))
				return
			}
			kind, _, _ := strings.Cut(line, " ")
			if !yield(Event{Kind: kind, Path: ioc.Field(line, "path"), Line: line}, nil) {
				return
			}
		}
	}
}

// eventStream reads events line by line from NAME@events or, in a mount view without aliases, from
// .lockfs/events.
type eventStream struct {
	filter *subtree // nil passes all events
	watch  *watch
	ready  chan struct{} // receives a value when there is something to read

	mu       sync.Mutex // guards fd against close
	fd       int        // -1: closed
	chunk    []byte     // buffer for one read(2)
	buffered []byte
}

func openEvents(path string) (*eventStream, error) {
	name, only, err := eventsFile(path)
	if err != nil {
		return nil, err
	}
	return openEventsFile(name, only)
}

func openEventsFile(name string, only *subtree) (*eventStream, error) {
	fd, err := lockfile.OpenExisting(name, unix.O_NONBLOCK)
	if err != nil {
		return nil, err
	}
	s := &eventStream{filter: only, fd: fd, ready: make(chan struct{}, 1), chunk: make([]byte, 64<<10)}
	s.watch, err = newWatch(fd, func(uint32) { signal(s.ready) })
	if err != nil {
		unix.Close(fd)
		return nil, err
	}
	return s, nil
}

// eventsFile returns the file from which to read the events for path. If that file also reports
// events for other paths, eventsFile also returns a filter that drops those events.
func eventsFile(path string) (name string, only *subtree, err error) {
	if path, err = lockfile.Abs(path); err != nil {
		return "", nil, err
	}
	info, err := os.Stat(path)
	if err != nil {
		return "", nil, err
	}
	if err := lockfile.CheckMounted(path); err != nil {
		return "", nil, err
	}

	alias, dir := path+"@events", filepath.Dir(path)
	if info.IsDir() {
		alias, dir = filepath.Join(path, ".lock@events"), path
	}
	tree, err := lockfile.Locate(dir)
	if err == nil && info.IsDir() && tree.Path == "/" {
		return tree.ControlPath("events"), nil, nil
	}
	if isEventsFile(alias) {
		return alias, nil, nil
	}

	if err != nil {
		return "", nil, err
	}

	only = &subtree{path: tree.Path}
	named := tree.ControlPath("held", tree.Path, ".lock", "events")
	if !info.IsDir() {
		only.path = filepath.Join(tree.Path, filepath.Base(path))
		named = tree.ControlPath("held", only.path, "events")
	}
	if isBelowUnlistable(tree.Point, only.path) && isEventsFile(named) {
		return named, nil, nil
	}
	return tree.ControlPath("events"), only, nil
}

// isBelowUnlistable reports whether .lockfs/events hides a path in the tree from the caller. It
// opens the directories, because access(2) does not know whether the mount squashes the caller.
func isBelowUnlistable(mountPoint, treePath string) bool {
	for dir := treePath; dir != "/"; {
		dir = filepath.Dir(dir)
		fd, err := unix.Open(filepath.Join(mountPoint, dir), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return errors.Is(err, unix.EACCES)
		}
		unix.Close(fd)
	}
	return false
}

// isEventsFile reports whether name opens a stream of events. The result is false for NAME@events
// in the posix view, which treats that as an ordinary file name.
func isEventsFile(name string) bool {
	fd, err := lockfile.OpenExisting(name, unix.O_NONBLOCK)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	_, err = ioc.InfoOf(fd)
	return errors.Is(err, unix.ENOTTY)
}

func (s *eventStream) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fd >= 0 {
		s.watch.stop()
		unix.Close(s.fd)
		s.fd = -1
	}
}

// next returns the next line without its newline.
func (s *eventStream) next(ctx context.Context) (string, error) {
	for {
		if err := ctx.Err(); err != nil {
			return "", err
		}
		if line, isComplete := s.takeLine(); isComplete {
			if s.filter == nil || s.filter.matches(line) {
				return line, nil
			}
			continue
		}
		switch err := s.read(); {
		case errors.Is(err, unix.EAGAIN):
			select {
			case <-s.ready:
			case <-ctx.Done():
			}
		case err != nil:
			return "", err
		}
	}
}

// takeLine returns the next line that has been read in full, without its newline.
func (s *eventStream) takeLine() (_ string, isComplete bool) {
	line, rest, isComplete := bytes.Cut(s.buffered, []byte{'\n'})
	if !isComplete {
		return "", false
	}
	s.buffered = rest
	return string(line), true
}

// read appends the available bytes to s.buffered. If no bytes are available, it returns EAGAIN, and
// s.ready is signaled when some arrive.
func (s *eventStream) read() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fd < 0 {
		return os.ErrClosed
	}
	n, err := retryInterrupted(func() (int, error) { return unix.Read(s.fd, s.chunk) })
	switch {
	case n > 0:
		s.buffered = append(s.buffered, s.chunk[:n]...)
		return nil
	case err == nil:
		return io.ErrUnexpectedEOF
	case errors.Is(err, unix.EAGAIN):
		if err := s.watch.arm(unix.EPOLLIN); err != nil {
			return err
		}
	}
	return err
}
