package client

import (
	"context"
	"path"
	"strings"
	"sync"

	"github.com/lockfs/lockfs/fs/ioc"
)

// A directoryStream reads a directory's events for all of the process's followers of its missing
// keys, and wakes only those that an event concerns.
type directoryStream struct {
	target streamTarget

	openOnce sync.Once
	openErr  error
	events   *eventStream // nil unless the open has succeeded
	stop     context.CancelFunc

	// These fields are guarded by directoryStreams.mu.
	members map[*missingKey]struct{}
	err     error // why the stream has ended
}

var directoryStreams = struct {
	mu       sync.Mutex
	byTarget map[streamTarget]*directoryStream
}{byTarget: map[streamTarget]*directoryStream{}}

// A missingKey is one follower's share of a directoryStream. It implements keyEvents.
type missingKey struct {
	stream *directoryStream
	name   string
	wake   chan struct{}
}

// joinDirectoryStream subscribes to the events about a name in the directory whose lock file is
// target.
func joinDirectoryStream(target streamTarget, name string) (keyEvents, error) {
	directoryStreams.mu.Lock()
	s := directoryStreams.byTarget[target]
	if s == nil {
		s = &directoryStream{target: target, members: map[*missingKey]struct{}{}}
		directoryStreams.byTarget[target] = s
	}
	key := &missingKey{stream: s, name: name, wake: make(chan struct{}, 1)}
	s.members[key] = struct{}{}
	directoryStreams.mu.Unlock()

	s.openOnce.Do(s.open)
	if s.openErr != nil {
		key.close()
		return nil, s.openErr
	}
	return key, nil
}

func (k *missingKey) ready() <-chan struct{} { return k.wake }

// take never reports a change, because the follower looks for the file in any case.
func (k *missingKey) take() (isChanged bool, err error) {
	directoryStreams.mu.Lock()
	defer directoryStreams.mu.Unlock()
	return false, k.stream.err
}

func (k *missingKey) close() {
	s := k.stream
	directoryStreams.mu.Lock()
	delete(s.members, k)
	isLast := len(s.members) == 0
	if isLast {
		s.unregister()
	}
	directoryStreams.mu.Unlock()

	if isLast && s.events != nil {
		s.stop()
		s.events.close()
	}
}

func (s *directoryStream) open() {
	s.events, s.openErr = openEventsFile(s.target.path+"@events", nil)
	if s.openErr != nil {
		s.end(s.openErr)
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	go s.run(ctx)
}

func (s *directoryStream) run(ctx context.Context) {
	for {
		line, err := s.events.next(ctx)
		if err != nil {
			s.end(err)
			return
		}
		s.wakeMembers(eventScopeOf(line))
	}
}

func (s *directoryStream) wakeMembers(scope eventScope) {
	directoryStreams.mu.Lock()
	defer directoryStreams.mu.Unlock()
	for key := range s.members {
		if scope.includes(key.name) {
			signal(key.wake)
		}
	}
}

// end passes an error on to the members.
func (s *directoryStream) end(err error) {
	directoryStreams.mu.Lock()
	defer directoryStreams.mu.Unlock()
	s.err = err
	s.unregister()
	for key := range s.members {
		signal(key.wake)
	}
}

// unregister makes later followers open a new stream. The caller must hold directoryStreams.mu.
func (s *directoryStream) unregister() {
	if directoryStreams.byTarget[s.target] == s {
		delete(directoryStreams.byTarget, s.target)
	}
}

// An eventScope says which missing keys of a directory an event may concern.
type eventScope struct {
	name  string
	isAll bool
}

func eventScopeOf(line string) eventScope {
	kind, _, _ := strings.Cut(line, " ")
	eventPath := ioc.Field(line, "path")
	if kind == "renamed" {
		eventPath = ioc.Field(line, "to")
	}
	isDirectoryMove := kind == "renamed" && ioc.Field(line, "dir") != ""
	if eventPath == "" || isDirectoryMove {
		return eventScope{isAll: true}
	}
	return eventScope{name: path.Base(eventPath)}
}

func (s eventScope) includes(name string) bool { return s.isAll || s.name == name }
