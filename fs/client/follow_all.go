package client

import (
	"context"
	"io/fs"
	"iter"
)

// WatchAll is like [Locks.Watch] for the whole directory. It yields the values of all keys that have
// one, and again whenever any of them changes. Each map shows one moment, so it never has half of an
// [Update]. WatchAll takes no lock, and waits for no holder. An editor's save is one change, so the
// removal of a file is yielded a second later.
//
// The map is nil while this host cannot tell, and empty while the directory is missing. It has only
// the files that the caller may read. A file whose name [KeyName] gives for no key, or only by
// truncating it, is listed under that name.
func (s *Locks) WatchAll(ctx context.Context) iter.Seq2[map[string][]byte, error] {
	return followKeys(ctx, s, valuesSubject, (*listing).values)
}

// ObserveAll is like [Locks.WatchAll], but yields the directory's members; see [Locks.Register]. A
// process that holds a key in EX or PW, and has set its value, also counts as one.
func (s *Locks) ObserveAll(ctx context.Context) iter.Seq2[map[string]Leader, error] {
	return followKeys(ctx, s, membersSubject, (*listing).members)
}

// followKeys yields each new listing of a directory by key, in the form that convert gives it.
func followKeys[T any](ctx context.Context, s *Locks, what subject, convert func(*listing) map[string]T) iter.Seq2[map[string]T, error] {
	statesByKey := func(yield func(keyState, error) bool) {
		for state, err := range s.source.follow(ctx, directoryName, what) {
			if state.isPresent {
				state.listing = state.listing.byKey()
			}
			if !yield(state, err) {
				return
			}
		}
	}
	return func(yield func(map[string]T, error) bool) {
		for state, err := range withoutRepeats(statesByKey) {
			if err != nil {
				yield(nil, &fs.PathError{Op: string(what), Path: s.dir, Err: err})
				return
			}
			var result map[string]T
			if state.isPresent {
				result = convert(state.listing)
			}
			if !yield(result, nil) {
				return
			}
		}
	}
}
