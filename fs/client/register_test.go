package client_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

// mustRegister returns a function that waits until the registration reports the given error.
func mustRegister(t *testing.T, locks *client.Locks, key, value string, o client.RegisterOptions) (*client.Registration, func(error)) {
	t.Helper()
	results := make(chan error, 1000)
	o.Notify = func(err error) { results <- err }
	r, err := locks.Register(key, []byte(value), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	return r, func(want error) {
		t.Helper()
		for timeout := time.After(2 * time.Minute); ; {
			select {
			case err := <-results:
				if errors.Is(err, want) {
					return
				}
			case <-timeout:
				t.Fatalf("the registration reports %v, want %v", r.Err(), want)
			}
		}
	}
}

// awaitMember waits until the only member has this value, or until there is none if it is empty.
func awaitMember(t *testing.T, locks *client.Locks, value string) (member client.Leader) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for members, err := range locks.ObserveAll(ctx) {
		if err != nil {
			t.Fatalf("while waiting for the member %q: %v", value, err)
		}
		member = members["web:1"]
		if members != nil && len(members) <= 1 && string(member.Value) == value {
			break
		}
	}
	return member
}

func TestMemberExcludesOnlyLocksOnItsOwnKey(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		r, await := mustRegister(t, locks, "web:1", "a", client.RegisterOptions{TTL: time.Hour})
		await(nil)
		if m := awaitMember(t, locks, "a"); m.PID != os.Getpid() || m.Token == 0 || m.Host == "" {
			t.Errorf("the member is %+v, want this process", m)
		}
		if leader := pullValues(t, locks.Observe(t.Context(), "web:1"))(); leader == nil || string(leader.Value) != "a" {
			t.Errorf("the key's leader is %+v, want the member", leader)
		}
		_, err := locks.Lock(t.Context(), "web:1", client.LockOptions{Try: true, Shared: true})
		must(t, err, client.ErrBusy)
		must(t, locks.DoTree(t.Context(), client.LockOptions{}, func(context.Context, *client.DirectoryLock) error { return nil }), nil)

		r.Close()
		l := mustLockKey(t, locks, "web:1", client.LockOptions{})
		if value, err := l.Value(); err != nil || len(value) > 0 {
			t.Errorf("the next holder's value is %q (%v), want none", value, err)
		}
	})
}

func TestMemberWaitsForItsName(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		l := mustLockKey(t, locks, "web:1", client.LockOptions{})
		first, awaitFirst := mustRegister(t, locks, "web:1", "a", client.RegisterOptions{TTL: time.Hour})
		awaitFirst(client.ErrBusy)
		must(t, l.SetValue([]byte("setting")), nil)
		must(t, l.Unlock(), nil)
		awaitFirst(fs.ErrExist)

		l = mustLockKey(t, locks, "web:1", client.LockOptions{})
		must(t, l.SetValue(nil), nil)
		must(t, l.Unlock(), nil)
		awaitFirst(nil)
		before := awaitMember(t, locks, "a")

		_, awaitSecond := mustRegister(t, locks, "web:1", "b", client.RegisterOptions{TTL: time.Hour})
		awaitSecond(client.ErrBusy)
		first.Close()
		if after := awaitMember(t, locks, "b"); after.Token <= before.Token {
			t.Errorf("the successor's token is %d, want more than %d", after.Token, before.Token)
		}
	})
}

func TestMemberIsListedWhileItsCheckPasses(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		var passes, hangs atomic.Bool
		resume := make(chan struct{})
		check := func(context.Context) error {
			if hangs.Load() {
				<-resume
			}
			if !passes.Load() {
				return errors.New("not yet")
			}
			return nil
		}
		_, await := mustRegister(t, locks, "web:1", "a", client.RegisterOptions{TTL: time.Second, Check: check})
		await(client.ErrUnhealthy)
		awaitMember(t, locks, "")
		passes.Store(true)
		awaitMember(t, locks, "a")
		hangs.Store(true)
		awaitMember(t, locks, "")
		close(resume)
		awaitMember(t, locks, "a")
	})
}

func TestRegisterRefusesAnEmptyValue(t *testing.T) {
	_, err := client.NewFakeLocks(client.LocksOptions{}).Register("web:1", nil, client.RegisterOptions{})
	must(t, err, fs.ErrInvalid)
}
