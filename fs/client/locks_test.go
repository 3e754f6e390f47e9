package client_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

// A backend creates one implementation of Locks for a test. It also returns a function that revokes
// a key's lock.
type backend func(t *testing.T, o client.LocksOptions) (locks *client.Locks, revoke func(key string))

// backends lists the implementations of client.Locks that must pass the same tests: the one from
// NewFakeLocks and, on Linux, one that uses a real mount.
var backends = map[string]backend{
	"fake": func(_ *testing.T, o client.LocksOptions) (*client.Locks, func(string)) {
		fake := client.NewFakeLocks(o)
		return fake.Locks, fake.Revoke
	},
}

func onBackends(t *testing.T, o client.LocksOptions, test func(t *testing.T, locks *client.Locks, revoke func(string))) {
	for name, open := range backends {
		t.Run(name, func(t *testing.T) {
			locks, revoke := open(t, o)
			test(t, locks, revoke)
		})
	}
}

func must(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("the error is %v, want %v", err, want)
	}
}

func mustLockKey(t *testing.T, locks *client.Locks, key string, o client.LockOptions) *client.KeyLock {
	t.Helper()
	l, err := locks.Lock(t.Context(), key, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Unlock() })
	return l
}

func mustRefuseKey(t *testing.T, locks *client.Locks, key string, o client.LockOptions, want error) {
	t.Helper()
	_, err := locks.Lock(t.Context(), key, o)
	must(t, err, want)
}

func tryKey(ctx context.Context, locks *client.Locks, key string) error {
	return locks.Do(ctx, key, client.LockOptions{Try: true}, doNothing)
}

func onNewGoroutine(work func() error) error { return <-inBackground(work) }

// inBackground runs work on a new goroutine, and returns a channel for its result.
func inBackground(work func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- work() }()
	return result
}

func doNothing(context.Context, *client.KeyLock) error { return nil }

// eventually is fixture.Eventually for every operating system.
func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("never: %s", what)
		}
	}
}

func awaitKeyWaiters(t *testing.T, locks *client.Locks, key string, want int) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d requests wait for %s", want, key), func() bool {
		status, err := locks.Status(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		return status.Waiters == want
	})
}

func TestKeysExcludeOnlyThemselves(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		for _, key := range []string{".lock", "bob", "bob@pr", "..", "a/b", "ü", fmt.Sprintf("%300d", 1), fmt.Sprintf("%300d", 2)} {
			mustLockKey(t, locks, key, client.LockOptions{})
			mustRefuseKey(t, locks, key, client.LockOptions{Try: true}, client.ErrBusy)
		}
		mustRefuseKey(t, locks, "", client.LockOptions{}, fs.ErrInvalid)
		mustRefuseKey(t, locks, "k", client.LockOptions{Timeout: -1}, fs.ErrInvalid)
		mustRefuseKey(t, locks, "k", client.LockOptions{TTL: -1}, fs.ErrInvalid)
	})
}

func TestCanceledKeyRequestLeavesNothingBehind(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		first := mustLockKey(t, locks, "k", client.LockOptions{Shared: true})
		second := mustLockKey(t, locks, "k", client.LockOptions{Shared: true})
		must(t, first.SetValue([]byte("x")), fs.ErrPermission)
		if token := first.Token(); token != 0 {
			t.Errorf("token of a shared lock = %d, want 0", token)
		}
		_, err := locks.Lock(t.Context(), "k", client.LockOptions{Timeout: 20 * time.Millisecond})
		must(t, err, client.ErrTimeout)
		must(t, err, context.DeadlineExceeded)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(20*time.Millisecond, cancel)
		_, err = locks.Lock(ctx, "k", client.LockOptions{})
		must(t, err, context.Canceled)
		must(t, errors.Join(first.Unlock(), second.Unlock()), nil)
		mustLockKey(t, locks, "k", client.LockOptions{Timeout: time.Minute})
	})
}

func TestManyWaitersForOneKeyTakeTurns(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		var waiters sync.WaitGroup
		var isHeld atomic.Bool
		var lastToken atomic.Uint64
		for range 200 {
			waiters.Go(func() {
				must(t, locks.Do(t.Context(), "k", client.LockOptions{}, func(_ context.Context, l *client.KeyLock) error {
					defer isHeld.Store(false)
					if isHeld.Swap(true) {
						return errors.New("two holders")
					}
					if last := lastToken.Swap(l.Token()); l.Token() <= last {
						return fmt.Errorf("token %d follows %d", l.Token(), last)
					}
					_, err := l.Value()
					return err
				}), nil)
			})
		}
		waiters.Wait()
	})
}

func mustHaveValue(t *testing.T, locks *client.Locks, key, want string) {
	t.Helper()
	must(t, locks.Do(t.Context(), key, client.LockOptions{Shared: true}, func(_ context.Context, l *client.KeyLock) error {
		got, err := l.Value()
		if string(got) != want {
			t.Errorf("value of %s = %q, want %q", key, got, want)
		}
		return err
	}), nil)
}

func setValueTo(value string) func(context.Context, *client.KeyLock) error {
	return func(_ context.Context, l *client.KeyLock) error { return l.SetValue([]byte(value)) }
}

func TestValueOutlivesItsLock(t *testing.T) {
	for _, keeps := range []bool{false, true} {
		onBackends(t, client.LocksOptions{KeepValues: keeps}, func(t *testing.T, locks *client.Locks, _ func(string)) {
			l := mustLockKey(t, locks, "k", client.LockOptions{})
			must(t, errors.Join(l.SetValue([]byte("v")), l.Unlock()), nil)
			must(t, l.SetValue(nil), client.ErrUnlocked)
			mustHaveValue(t, locks, "k", "v")
			mustHaveValidity(t, locks, "k", true)
		})
	}
}

func TestKeyWithoutAValueHasNoHistory(t *testing.T) {
	for _, keeps := range []bool{false, true} {
		onBackends(t, client.LocksOptions{KeepValues: keeps}, func(t *testing.T, locks *client.Locks, _ func(string)) {
			mustHaveValidity(t, locks, "new", keeps)
			must(t, locks.Do(t.Context(), "emptied", client.LockOptions{}, setValueTo("v")), nil)
			must(t, locks.Do(t.Context(), "emptied", client.LockOptions{}, setValueTo("")), nil)
			mustHaveValidity(t, locks, "emptied", keeps)
		})
	}
}

func TestTermErasesOnlyItsOwnValue(t *testing.T) {
	for keeps, want := range map[bool]string{true: "address", false: ""} {
		onBackends(t, client.LocksOptions{KeepValues: keeps}, func(t *testing.T, locks *client.Locks, _ func(string)) {
			must(t, locks.Do(t.Context(), "k", client.LockOptions{}, setValueTo("checkpoint")), nil)
			must(t, locks.Lead(t.Context(), "k", doNothing), nil)
			mustHaveValue(t, locks, "k", "checkpoint")

			must(t, locks.Lead(t.Context(), "k", setValueTo("address")), nil)
			mustHaveValue(t, locks, "k", want)
			mustHaveValidity(t, locks, "k", keeps)

			must(t, locks.Lead(t.Context(), "converted", func(ctx context.Context, l *client.KeyLock) error {
				must(t, errors.Join(l.SetValue([]byte("address")), l.Convert(ctx, client.PR, client.ConvertOptions{})), nil)
				mustHaveValue(t, locks, "converted", want)
				return nil
			}), nil)
		})
	}
}

func TestKeyCanBeInspectedWithoutItsLock(t *testing.T) {
	for _, keeps := range []bool{false, true} {
		onBackends(t, client.LocksOptions{KeepValues: keeps}, func(t *testing.T, locks *client.Locks, _ func(string)) {
			check := func(wantLocked bool, wantValue string) {
				t.Helper()
				isLocked, lockedErr := locks.Locked(t.Context(), "a:1")
				value, valueErr := locks.ReadValue(t.Context(), "a:1")
				must(t, errors.Join(lockedErr, valueErr), nil)
				if isLocked != wantLocked || string(value) != wantValue {
					t.Errorf("locked and value = %v, %q, want %v, %q", isLocked, value, wantLocked, wantValue)
				}
			}
			check(false, "")
			l := mustLockKey(t, locks, "a:1", client.LockOptions{})
			must(t, l.SetValue([]byte("me")), nil)
			check(true, "me")
			must(t, l.Unlock(), nil)
			check(false, "me")
			mustLockKey(t, locks, "a:1", client.LockOptions{Shared: true})
			check(true, "me")
		})
	}
}

func TestKeyIsInvalidFromALossUntilItsValueIsSet(t *testing.T) {
	onBackends(t, client.LocksOptions{KeepValues: true}, func(t *testing.T, locks *client.Locks, revoke func(string)) {
		if !mustLockKey(t, locks, "k", client.LockOptions{}).Valid() {
			t.Error("a new key is invalid")
		}
		revoke("k")
		l := mustLockKey(t, locks, "k", client.LockOptions{})
		if l.Valid() {
			t.Error("the key is valid after a revocation")
		}
		must(t, l.SetValue(nil), nil)
		if !l.Valid() {
			t.Error("the key is invalid after SetValue")
		}
	})
}

func TestDoReportsLoss(t *testing.T) {
	errWork := errors.New("the work failed")
	onBackends(t, client.LocksOptions{KeepValues: true}, func(t *testing.T, locks *client.Locks, revoke func(string)) {
		err := locks.Do(t.Context(), "k", client.LockOptions{}, func(ctx context.Context, l *client.KeyLock) error {
			revoke("k")
			<-ctx.Done()
			must(t, context.Cause(ctx), client.ErrLost)
			must(t, l.SetValue(nil), client.ErrLost)
			return errWork
		})
		must(t, err, client.ErrLost)
		must(t, err, errWork)
		err = locks.Do(t.Context(), "ttl", client.LockOptions{TTL: 50 * time.Millisecond, KeepValidOnError: true}, func(ctx context.Context, _ *client.KeyLock) error {
			<-ctx.Done()
			return nil
		})
		must(t, err, client.ErrLost)
		if !mustLockKey(t, locks, "ttl", client.LockOptions{}).Valid() {
			t.Error("the expiry of a TTL marked the value invalid")
		}
	})
}

func TestDoUnlocksAfterPanic(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		defer func() {
			_ = recover()
			mustLockKey(t, locks, "k", client.LockOptions{Timeout: time.Minute})
		}()
		_ = locks.Do(t.Context(), "k", client.LockOptions{}, func(context.Context, *client.KeyLock) error { panic("a bug") })
	})
}

func TestLeadCampaignsAgainAfterLoss(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, revoke func(string)) {
		terms := 0
		err := locks.Lead(t.Context(), "leader", func(ctx context.Context, _ *client.KeyLock) error {
			if terms++; terms == 2 {
				return client.ErrLost // about some other lock, so Lead must not retry
			}
			revoke("leader")
			<-ctx.Done()
			return ctx.Err()
		})
		if err != client.ErrLost || terms != 2 {
			t.Errorf("Lead returned %v after %d terms, want the error of the second", err, terms)
		}
		mustLockKey(t, locks, "leader", client.LockOptions{})
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		must(t, locks.Lead(ctx, "leader", nil), context.DeadlineExceeded)
	})
}

func ExampleNewFakeLocks() {
	fake := client.NewFakeLocks(client.LocksOptions{})
	err := fake.Do(context.Background(), "1234", client.LockOptions{}, func(ctx context.Context, _ *client.KeyLock) error {
		fake.Revoke("1234")
		<-ctx.Done()
		return nil
	})
	fmt.Println(err)
	// Output: the lock was lost: it was revoked
}
