package client

import (
	"context"
	"io/fs"
	"iter"
	"path"
)

// A Leader is the process that holds a key in EX, as [Locks.Lead] does. For [Locks.ObserveAll], it
// can also hold the key in PW.
type Leader struct {
	Value []byte // empty until this leader has set a value, so it is never a former leader's
	Host  string
	PID   int // as the daemon on Host sees it
	Token uint64
}

// Watch yields a key's current value, and then each later one, without taking its lock. It may skip
// values that are replaced quickly, and never yields the same value twice in a row. A key without a
// value yields an empty slice that is not nil.
//
//	for value, err := range settings.Watch(ctx, "limit") {
//		if err != nil {
//			return err // includes cancellation of ctx
//		}
//		if value != nil {
//			setLimit(value)
//		}
//	}
//
// Watch yields nil once when it cannot know the value, because the daemon is gone, or because a
// partition or a frozen daemon has outlasted the host's lease. It continues with the current value
// after the outage. An error is the last thing that it yields.
//
// All of a process's watches of one key share a stream. A watch creates nothing: while the
// directory is missing, the value is empty.
func (s *Locks) Watch(ctx context.Context, key string) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		err := s.follow(ctx, key, valueSubject, func(state keyState) bool {
			if !state.isPresent {
				return yield(nil, nil)
			}
			return yield(append([]byte{}, state.value...), nil)
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

// Observe is like [Locks.Watch], but yields a key's leader, and again whenever the leader or its
// value changes. It yields nil if there is no leader, or if it cannot know. Changes arrive with a
// delay, so protect other systems from a former leader with fencing tokens.
func (s *Locks) Observe(ctx context.Context, key string) iter.Seq2[*Leader, error] {
	return func(yield func(*Leader, error) bool) {
		err := s.follow(ctx, key, leaderSubject, func(state keyState) bool {
			if !state.isPresent {
				return yield(nil, nil)
			}
			return yield(&Leader{Value: []byte(state.value), Host: state.host, PID: state.pid, Token: state.token}, nil)
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

// A subject is what a caller follows. Its text is the operation in an error.
type subject string

const (
	valueSubject   subject = "watch"
	fileSubject    subject = "watch the file"
	leaderSubject  subject = "observe"
	valuesSubject  subject = "watch the values in"
	membersSubject subject = "observe the members of"
)

func (s subject) isValue() bool { return s == valueSubject || s == fileSubject }

func (s subject) isDirectory() bool { return s == valuesSubject || s == membersSubject }

// A keyState is a key's value or its leader, or else a directory's listing. The zero value means
// unknown, or no leader.
type keyState struct {
	isPresent bool
	value     string
	host      string
	pid       int
	token     uint64
	listing   *listing
	outage    error // why the state is unknown, if there is a known reason
}

// equals ignores the reason for an outage, which can vary while it lasts.
func (s keyState) equals(other keyState) bool {
	isSameHolder := s.host == other.host && s.pid == other.pid && s.token == other.token
	return s.isPresent == other.isPresent && s.value == other.value && isSameHolder && s.listing.equals(other.listing)
}

func listingState(l *listing) keyState { return keyState{isPresent: true, listing: l} }

func valueState(value []byte) keyState { return keyState{isPresent: true, value: string(value)} }

// leaderState returns the leader of a file that has the given status and value.
func leaderState(status fileStatus, value []byte) keyState {
	for _, l := range status.held {
		if l.Mode != EX {
			continue
		}
		state := keyState{isPresent: true, host: l.Host, pid: l.PID, token: l.Token}
		if l.hasWritten && status.isValid {
			state.value = string(value)
		}
		return state
	}
	return keyState{}
}

// follow reports each new state of a key, until report returns false or there is an error.
func (s *Locks) follow(ctx context.Context, key string, what subject, report func(keyState) bool) error {
	name, err := KeyName(key)
	if err != nil {
		return s.keyError(string(what), name, err)
	}

	for state, err := range withoutRepeats(s.source.follow(ctx, name, what)) {
		if err != nil {
			return &fs.PathError{Op: string(what), Path: path.Join(s.dir, name), Err: err}
		}
		if !report(state) {
			break
		}
	}
	return nil
}

// withoutRepeats leaves out each state that equals the one before it.
func withoutRepeats(states iter.Seq2[keyState, error]) iter.Seq2[keyState, error] {
	return func(yield func(keyState, error) bool) {
		var last *keyState
		for state, err := range states {
			isNew := err != nil || last == nil || !last.equals(state)
			if isNew && !yield(state, err) {
				return
			}
			last = &state
		}
	}
}
