package client_test

import (
	"context"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/fs/client"
)

func mustBeValues(t *testing.T, got map[string][]byte, want map[string]string) {
	t.Helper()
	if got == nil || !maps.EqualFunc(got, want, func(a []byte, b string) bool { return string(a) == b }) {
		t.Fatalf("values = %q (nil: %v), want %q", got, got == nil, want)
	}
}

func TestWatchAllYieldsTheValuesByKey(t *testing.T) {
	onBackends(t, client.LocksOptions{KeepValues: true}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		set := func(key, value string) {
			must(t, locks.Do(t.Context(), key, client.LockOptions{}, func(_ context.Context, l *client.KeyLock) error {
				return l.SetValue([]byte(value))
			}), nil)
		}
		next := pullValues(t, locks.WatchAll(t.Context()))
		want := map[string]string{}
		mustBeValues(t, next(), want)

		for _, key := range []string{"plain", ".lock", "a b/ü%41+\xff"} {
			want[key] = "x=\\012 \xff\nvalue name=forged data=1\n"
			set(key, want[key])
			mustBeValues(t, next(), want)
			set(key, want[key]) // no change
		}

		longKey := strings.Repeat("k", 300)
		name, _ := client.KeyName(longKey)
		set(longKey, "long")
		want[name] = "long"
		mustBeValues(t, next(), want)

		set("plain", "")
		delete(want, "plain")
		mustBeValues(t, next(), want)
	})
}

func TestObserveAllListsOnlyHoldersThatHaveSetTheirValue(t *testing.T) {
	for _, keeps := range []bool{false, true} {
		onBackends(t, client.LocksOptions{KeepValues: keeps}, func(t *testing.T, locks *client.Locks, _ func(string)) {
			next := pullValues(t, locks.ObserveAll(t.Context()))
			for _, mode := range []client.Mode{client.EX, client.PW} {
				if members := next(); members == nil || len(members) != 0 {
					t.Fatalf("members = %#v, want an empty map", members)
				}
				l := mustLockKey(t, locks, "web:1", client.LockOptions{Mode: mode})
				if members := pullValues(t, locks.ObserveAll(t.Context()))(); len(members) != 0 {
					t.Fatalf("members before the holder has set a value = %v, want none", members)
				}
				must(t, l.SetValue([]byte("address")), nil)
				members := next()
				m := members["web:1"]
				if len(members) != 1 || string(m.Value) != "address" || m.Token != l.Token() || m.PID != os.Getpid() || m.Host == "" {
					t.Fatalf("members = %+v, want this process with token %d", members, l.Token())
				}
				must(t, l.Unlock(), nil)
			}
		})
	}
}
