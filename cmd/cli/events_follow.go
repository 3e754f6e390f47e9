package cli

import (
	"context"
	"errors"
	"iter"
	"os"
	"path/filepath"
	"syscall"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/notice"
)

// nameWatch yields the events of whichever file has a name, because editors and sed -i replace a
// file instead of writing to it. It also stays with the file that had the name at the start, because
// workers claim a job by renaming it.
//
// It watches the file itself where it can. Watching its directory is simpler, but makes other hosts
// log every grant below that directory.
type nameWatch struct {
	path     string // in the mount
	treePath string // as events show it
	results  chan watchResult

	firstFileGone chan struct{} // closed when the first file's stream has ended
}

type watchResult struct {
	event client.Event
	err   error
}

// watchName is like client.Watch, but follows the name of a file too.
func watchName(ctx context.Context, path, treePath string) iter.Seq2[client.Event, error] {
	if info, err := os.Stat(path); err != nil || info.IsDir() {
		return client.Watch(ctx, path)
	}
	return func(yield func(client.Event, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		w := nameWatch{
			path: path, treePath: filepath.Join("/", treePath),
			results: make(chan watchResult), firstFileGone: make(chan struct{}),
		}
		go w.followFirstFile(ctx)

		var lastContact string
		for {
			var next watchResult
			select {
			case next = <-w.results:
			case <-ctx.Done():
				next.err = ctx.Err()
			}
			if isAboutContact(next.event) {
				if next.event.Kind == lastContact {
					continue // after a rename, two streams report it
				}
				lastContact = next.event.Kind
			}
			if !yield(next.event, next.err) || next.err != nil {
				return
			}
		}
	}
}

// send passes an event or an error on, and reports whether the watch continues.
func (w nameWatch) send(ctx context.Context, event client.Event, err error) bool {
	select {
	case w.results <- watchResult{event, err}:
		return err == nil
	case <-ctx.Done():
		return false
	}
}

func isGone(err error) bool { return errors.Is(err, syscall.ESTALE) || errors.Is(err, os.ErrNotExist) }

// isAboutContact reports whether an event says that this host has lost or regained its cluster.
func isAboutContact(event client.Event) bool { return event.Kind == "jeopardy" || event.Kind == "safe" }

func (w nameWatch) isAboutName(event client.Event) bool {
	return event.Path == w.treePath || ioc.Field(event.Line, "to") == w.treePath
}

func (w nameWatch) takesNameAway(event client.Event) bool {
	return event.Path == w.treePath && (event.Kind == "removed" || event.Kind == "renamed")
}

// followFirstFile sends the events of the file that has the name at the start. Once that file has
// lost the name, all events about the name are left to followName, even if the file gets it back.
func (w nameWatch) followFirstFile(ctx context.Context) {
	defer close(w.firstFileGone)
	hasName := true
	for event, err := range client.Watch(ctx, w.path) {
		if isGone(err) {
			break
		}
		isWanted := hasName || !w.isAboutName(event)
		if isWanted && !w.send(ctx, event, err) {
			return
		}
		if hasName && w.takesNameAway(event) {
			hasName = false
			go w.followName(ctx)
		}
	}
	if hasName {
		go w.followName(ctx)
	}
}

// followName sends the events of each later file that has the name.
func (w nameWatch) followName(ctx context.Context) {
	for w.followDirectory(ctx) {
		// Subscribe first, so that whoever reacts to this event misses no later one.
		events := client.Watch(ctx, w.path)
		created := notice.Notice{Kind: notice.Created, Path: w.treePath}
		event := client.Event{Kind: created.Kind.String(), Path: created.Path, Line: created.String()}
		if !w.send(ctx, event, nil) || !w.followFile(ctx, events) {
			return
		}
	}
}

// followFile sends a file's events. It returns true once the file has lost the name.
func (w nameWatch) followFile(ctx context.Context, events iter.Seq2[client.Event, error]) (hasLostName bool) {
	for event, err := range events {
		if isGone(err) {
			return true
		}
		if !w.send(ctx, event, err) {
			return false
		}
		if w.takesNameAway(event) {
			return true
		}
	}
	return false
}

// followDirectory returns true if another file already has the name. Otherwise it sends the name's
// events from its directory until the watch is over, so that even a short-lived file is not missed.
func (w nameWatch) followDirectory(ctx context.Context) (isReplaced bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	events := client.Watch(ctx, filepath.Dir(w.path))
	if _, err := os.Stat(w.path); err == nil {
		return true
	}
	for event, err := range events {
		if isGone(err) {
			<-w.firstFileGone // it may have moved to another directory
		}
		isWanted := err != nil || w.isAboutName(event) || event.Kind == "overflow" || isAboutContact(event)
		if isWanted && !w.send(ctx, event, err) {
			break
		}
	}
	return false
}
