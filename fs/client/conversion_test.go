package client_test

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

var allModes = []client.Mode{client.NL, client.CR, client.CW, client.PR, client.PW, client.EX}

func mustHaveMode(t *testing.T, l *client.KeyLock, want client.Mode) {
	t.Helper()
	hasToken := l.Token() != 0
	if l.Mode() != want || hasToken != (want >= client.PW) {
		t.Errorf("the lock is %v with token %d, want %v, and a token only for PW and EX", l.Mode(), l.Token(), want)
	}
}

func TestKeysHaveSixModes(t *testing.T) {
	admitted := map[client.Mode]string{
		client.NL: "NL CR CW PR PW EX", client.CR: "NL CR CW PR PW", client.CW: "NL CR CW",
		client.PR: "NL CR PR", client.PW: "NL CR", client.EX: "NL",
	}
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		for _, held := range allModes {
			key := held.String()
			l := mustLockKey(t, locks, key, client.LockOptions{Mode: held})
			mustHaveMode(t, l, held)
			_, readErr := l.Value()
			writeErr := l.SetValue(nil)
			if errors.Is(readErr, fs.ErrPermission) != (held == client.NL) || errors.Is(writeErr, fs.ErrPermission) != (held < client.PW) {
				t.Errorf("in %v, reading the value gave %v, and writing it %v", held, readErr, writeErr)
			}

			for _, mode := range allModes {
				if strings.Contains(admitted[held], mode.String()) {
					must(t, locks.Do(t.Context(), key, client.LockOptions{Mode: mode, Timeout: time.Minute}, doNothing), nil)
				} else {
					mustRefuseKey(t, locks, key, client.LockOptions{Mode: mode, Try: true}, client.ErrBusy)
				}
			}
		}
		mustRefuseKey(t, locks, "k", client.LockOptions{Mode: client.EX + 1}, fs.ErrInvalid)
		mustRefuseKey(t, locks, "k", client.LockOptions{Mode: client.EX, Shared: true}, fs.ErrInvalid)
	})
}

func TestFailedConversionKeepsTheMode(t *testing.T) {
	onBackends(t, client.LocksOptions{KeepValues: true}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		l := mustLockKey(t, locks, "k", client.LockOptions{Shared: true})
		other := mustLockKey(t, locks, "k", client.LockOptions{Mode: client.CR})
		ctx, cancel := context.WithCancel(t.Context())
		conversion := inBackground(func() error { return l.Convert(ctx, client.EX, client.ConvertOptions{}) })
		<-other.Blocked()
		if !l.Valid() {
			t.Error("the value is invalid while a conversion waits")
		}
		cancel()
		must(t, <-conversion, context.Canceled)

		must(t, l.Convert(t.Context(), 0, client.ConvertOptions{}), fs.ErrInvalid)
		must(t, l.Convert(t.Context(), client.EX, client.ConvertOptions{Try: true}), client.ErrBusy)
		mustExplainTimeout(t, "; it is held in CR by ", func(o client.LockOptions) error {
			return l.Convert(t.Context(), client.EX, client.ConvertOptions{Timeout: o.Timeout})
		})
		mustHaveMode(t, l, client.PR)
		must(t, locks.Do(t.Context(), "k", client.LockOptions{Shared: true, Timeout: time.Minute}, doNothing), nil)
		must(t, l.Unlock(), nil)
		must(t, l.Convert(t.Context(), client.EX, client.ConvertOptions{}), client.ErrUnlocked)
	})
}

func TestConversionPassesNewRequestsAndSeesTheNewValue(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		l := mustLockKey(t, locks, "k", client.LockOptions{Mode: client.NL})
		writer := mustLockKey(t, locks, "k", client.LockOptions{})
		waiter := inBackground(func() error {
			return locks.Do(t.Context(), "k", client.LockOptions{}, func(_ context.Context, l *client.KeyLock) error {
				return l.SetValue([]byte("too early"))
			})
		})
		awaitKeyWaiters(t, locks, "k", 1)
		conversion := inBackground(func() error { return l.Convert(t.Context(), client.EX, client.ConvertOptions{}) })
		awaitKeyWaiters(t, locks, "k", 2)
		must(t, errors.Join(writer.SetValue([]byte("new")), writer.Unlock(), <-conversion), nil)

		if value, err := l.Value(); string(value) != "new" || l.Token() <= writer.Token() {
			t.Errorf("value and token = %q (%v), %d, want new, and more than %d", value, err, l.Token(), writer.Token())
		}
		must(t, errors.Join(l.SetValue(nil), l.Unlock(), <-waiter), nil)
	})
}

func TestOneOfTwoUpgradingReadersIsRefused(t *testing.T) {
	for _, mode := range []client.Mode{client.PW, client.EX} {
		t.Run(mode.String(), func(t *testing.T) { testUpgradingReaders(t, mode) })
	}
}

func testUpgradingReaders(t *testing.T, mode client.Mode) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		upgrade := func(l *client.KeyLock) <-chan error {
			return inBackground(func() error {
				return errors.Join(l.Convert(t.Context(), mode, client.ConvertOptions{Timeout: time.Minute}), l.Unlock())
			})
		}
		first := mustLockKey(t, locks, "k", client.LockOptions{Shared: true})
		second := mustLockKey(t, locks, "k", client.LockOptions{Shared: true})
		result := upgrade(first)
		<-second.Blocked()
		must(t, <-upgrade(second), client.ErrDeadlock)
		must(t, <-result, nil)
	})
}

func TestWaitingConversionEndsWithItsLock(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		l := mustLockKey(t, locks, "k", client.LockOptions{Shared: true})
		other := mustLockKey(t, locks, "k", client.LockOptions{Shared: true})
		conversion := inBackground(func() error { return l.Convert(t.Context(), client.EX, client.ConvertOptions{}) })
		<-other.Blocked()
		must(t, l.Unlock(), nil)
		must(t, <-conversion, client.ErrUnlocked)

		expiring := client.LockOptions{Shared: true, TTL: 100 * time.Millisecond}
		must(t, locks.Do(t.Context(), "k", expiring, func(_ context.Context, l *client.KeyLock) error {
			must(t, l.Convert(t.Context(), client.EX, client.ConvertOptions{Timeout: time.Minute}), client.ErrLost)
			return nil
		}), client.ErrLost)
	})
}

func TestBlockedDescribesThePresentMode(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		first := mustLockKey(t, locks, "k", client.LockOptions{})
		holder := inBackground(func() error {
			return locks.Do(t.Context(), "k", client.LockOptions{}, func(ctx context.Context, l *client.KeyLock) error {
				<-l.Blocked() // by a request from before the grant
				must(t, l.Convert(ctx, client.PW, client.ConvertOptions{}), nil)
				eventually(t, "PW blocks the reader too", func() bool { return len(l.Blocked()) > 0 })
				must(t, l.Convert(ctx, client.PR, client.ConvertOptions{}), nil)
				if len(l.Blocked()) > 0 {
					t.Error("PR is said to block a reader")
				}
				return nil
			})
		})
		awaitKeyWaiters(t, locks, "k", 1)
		reader := inBackground(func() error { return locks.Do(t.Context(), "k", client.LockOptions{Shared: true}, doNothing) })
		awaitKeyWaiters(t, locks, "k", 2)
		must(t, errors.Join(first.Unlock(), <-holder, <-reader), nil)
	})
}
