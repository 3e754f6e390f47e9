package client

import (
	"context"
	"io/fs"
	"iter"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// FollowFile is like [Locks.Watch] for a file that is given by its path. It creates nothing, and
// yields an empty value while the file is missing. The mount must have the lock view.
//
// If the caller may list the directory, an editor's save is one change, as for [Locks.WatchAll].
//
// Where Watch yields nil, FollowFile yields the reason, as an error that matches [ErrDisconnected]
// or [ErrNotMounted]. It does so once per outage. If the loop continues, the current value follows
// when the outage is over. Any other error is the last thing that it yields.
func FollowFile(ctx context.Context, path string) iter.Seq2[[]byte, error] {
	return followPath(ctx, path, fileSubject, func(state keyState) []byte {
		return append([]byte{}, state.value...)
	})
}

// FollowValues is like [Locks.WatchAll], but yields the values by file name, and reports an outage as
// [FollowFile] does.
func FollowValues(ctx context.Context, dir string) iter.Seq2[map[string][]byte, error] {
	return followPath(ctx, dir, valuesSubject, func(state keyState) map[string][]byte {
		return state.listing.values()
	})
}

// FollowMembers is like [Locks.ObserveAll], but yields the members by file name, and reports an
// outage as [FollowFile] does.
func FollowMembers(ctx context.Context, dir string) iter.Seq2[map[string]Leader, error] {
	return followPath(ctx, dir, membersSubject, func(state keyState) map[string]Leader {
		return state.listing.members()
	})
}

func followPath[T any](ctx context.Context, path string, what subject, convert func(keyState) T) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var none T
		yieldError := func(err error) bool {
			return yield(none, &fs.PathError{Op: string(what), Path: path, Err: err})
		}

		d, name, err := locateFollowed(path, what)
		if err != nil {
			yieldError(err)
			return
		}
		for state, err := range withoutRepeats(d.follow(ctx, name, what)) {
			var wantsMore bool
			switch {
			case err != nil && what == fileSubject && ctx.Err() == nil && isDirectory(path):
				yieldError(unix.EISDIR)
			case err != nil:
				yieldError(err)
			case state.isPresent:
				wantsMore = yield(convert(state), nil)
			case state.outage != nil:
				wantsMore = yieldError(state.outage)
			default:
				wantsMore = yieldError(errNoLease)
			}
			if !wantsMore {
				return
			}
		}
	}
}

const errNoLease = disconnectedError("the daemon does not answer, or has no contact with its cluster")

// locateFollowed returns the name to follow, and its directory.
func locateFollowed(path string, what subject) (d *keyDirectory, name string, err error) {
	d, err = openDirectory(path, LocksOptions{Lazy: true}, 0)
	if err != nil {
		return nil, "", err
	}
	if what.isDirectory() {
		return d, directoryName, nil
	}
	name = filepath.Base(d.path)
	d.path = filepath.Dir(d.path)
	return d, name, nil
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}
