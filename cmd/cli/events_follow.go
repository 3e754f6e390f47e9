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
// file instead of writing to it.
//
// It watches the file itself where it can. Watching its directory is simpler, but makes other hosts
// log every grant below that directory.
type nameWatch struct {
	path     string // in the mount
	treePath string // as events show it
	yield    func(client.Event, error) bool
}

// watchName is like client.Watch, but follows the name of a file.
func watchName(ctx context.Context, path, treePath string) iter.Seq2[client.Event, error] {
	if info, err := os.Stat(path); err != nil || info.IsDir() {
		return client.Watch(ctx, path)
	}
	return func(yield func(client.Event, error) bool) {
		w := nameWatch{path: path, treePath: filepath.Join("/", treePath), yield: yield}
		events := client.Watch(ctx, path)
		for w.followFile(events) && w.followDirectory(ctx) {
			// Subscribe first, so that whoever reacts to this event misses no later one.
			events = client.Watch(ctx, path)
			created := notice.Notice{Kind: notice.Created, Path: w.treePath}
			if !yield(client.Event{Kind: created.Kind.String(), Path: created.Path, Line: created.String()}, nil) {
				return
			}
		}
	}
}

// followFile yields a file's events. It returns true once the file has lost the name.
func (w nameWatch) followFile(events iter.Seq2[client.Event, error]) (isGone bool) {
	for event, err := range events {
		if errors.Is(err, syscall.ESTALE) || errors.Is(err, os.ErrNotExist) {
			return true
		}
		if !w.yield(event, err) {
			return false
		}
		if event.Path == w.treePath && (event.Kind == "removed" || event.Kind == "renamed") {
			return true
		}
	}
	return false
}

// followDirectory returns true if another file already has the name. Otherwise it yields the name's
// events from its directory until the watch is over, so that even a short-lived file is not missed.
func (w nameWatch) followDirectory(ctx context.Context) (isReplaced bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	events := client.Watch(ctx, filepath.Dir(w.path))
	if _, err := os.Stat(w.path); err == nil {
		return true
	}
	for event, err := range events {
		isAboutName := event.Path == w.treePath || ioc.Field(event.Line, "to") == w.treePath
		isWanted := err != nil || isAboutName || event.Kind == "overflow"
		if isWanted && !w.yield(event, err) {
			break
		}
	}
	return false
}
