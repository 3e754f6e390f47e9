package client_test

import (
	"context"
	"errors"
	"io/fs"
	"iter"
	"os"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

// pullValues returns a function that waits for the next value of a sequence.
func pullValues[T any](t *testing.T, values iter.Seq2[T, error]) func() T {
	next, stop := iter.Pull2(values)
	t.Cleanup(stop)
	return func() T {
		t.Helper()
		value, err, ok := next()
		if err != nil || !ok {
			t.Fatalf("the sequence has ended: %v", err)
		}
		return value
	}
}

func mustBeValue(t *testing.T, got []byte, want string) {
	t.Helper()
	if got == nil || string(got) != want {
		t.Fatalf("value = %#v, want %q", got, want)
	}
}

func TestWatchYieldsEachNewValueOfAKey(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		next := pullValues(t, locks.Watch(t.Context(), "a:1"))
		for range 2 { // the file is deleted in between
			mustBeValue(t, next(), "")
			l := mustLockKey(t, locks, "a:1", client.LockOptions{})
			for _, value := range []string{"1", "2"} {
				must(t, l.SetValue([]byte(value)), nil)
				mustBeValue(t, next(), value)
				must(t, l.SetValue([]byte(value)), nil)
			}
			mustBeValue(t, pullValues(t, locks.Watch(t.Context(), "a:1"))(), "2")
			must(t, errors.Join(l.SetValue(nil), l.Unlock()), nil)
		}
	})
}

func TestWatchOfAKeyEndsWithAnError(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		for key, want := range map[string]error{"k": context.Canceled, "": fs.ErrInvalid} {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var last error
			for _, last = range locks.Watch(ctx, key) {
				cancel()
			}
			must(t, last, want)
		}
	})
}

func TestObserveNeverYieldsAFormerLeadersValue(t *testing.T) {
	for _, keeps := range []bool{false, true} {
		onBackends(t, client.LocksOptions{KeepValues: keeps}, func(t *testing.T, locks *client.Locks, _ func(string)) {
			next := pullValues(t, locks.Observe(t.Context(), "k"))
			for _, address := range []string{"first", "second"} {
				if leader := next(); leader != nil {
					t.Fatalf("leader = %+v, want none", leader)
				}
				must(t, locks.Lead(t.Context(), "k", func(_ context.Context, l *client.KeyLock) error {
					for _, want := range []string{"", address} {
						leader := next()
						if leader == nil || string(leader.Value) != want || leader.Token != l.Token() || leader.PID != os.Getpid() {
							t.Fatalf("leader = %+v, want this process with value %q and token %d", leader, want, l.Token())
						}
						must(t, l.SetValue([]byte(address)), nil)
					}
					return nil
				}), nil)
			}
		})
	}
}

func TestStatusListsHoldersAndCountsWaiters(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		if status, err := locks.Status(t.Context(), "k"); err != nil || len(status.Holders)+status.Waiters != 0 {
			t.Errorf("status of a new key = %+v, %v, want an empty one", status, err)
		}
		mustLockKey(t, locks, "k", client.LockOptions{Mode: client.NL})
		l := mustLockKey(t, locks, "k", client.LockOptions{Mode: client.PW})
		waiter := inBackground(func() error { return locks.Do(t.Context(), "k", client.LockOptions{}, doNothing) })
		awaitKeyWaiters(t, locks, "k", 1)

		status, err := locks.Status(t.Context(), "k")
		if err != nil || len(status.Holders) != 1 {
			t.Fatalf("status = %+v, %v, want one holder", status, err)
		}
		h := status.Holders[0]
		isComplete := h.Host != "" && h.Command != "" && time.Since(h.Since).Abs() < time.Hour
		if !isComplete || h.Mode != client.PW || h.PID != os.Getpid() || h.Token != l.Token() {
			t.Errorf("holder = %+v, want this process in PW with token %d", h, l.Token())
		}
		must(t, errors.Join(l.Unlock(), <-waiter), nil)
	})
}
