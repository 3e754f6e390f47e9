package client_test

import (
	"context"
	"io/fs"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestRenewRestartsTheTTLOfEachKey(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		locks := client.NewFakeLocks(client.LocksOptions{})
		set, err := locks.LockAll(t.Context(), []string{"a", "b"}, client.LockOptions{TTL: time.Minute})
		must(t, err, nil)
		for range 3 {
			faketime.Sleep(59 * time.Second)
			must(t, set.Renew(t.Context(), 0), nil)
		}
		must(t, set.Renew(t.Context(), -1), fs.ErrInvalid)
		faketime.Sleep(61 * time.Second)
		must(t, set.Renew(t.Context(), 0), client.ErrLost)
	})
}

func TestLeaderWhoseTTLExpiresCampaignsAgain(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		terms := 0
		must(t, locks.LeadWithTTL(t.Context(), "k", time.Hour, func(ctx context.Context, l *client.KeyLock) error {
			terms++
			if terms == 1 {
				must(t, l.Renew(ctx, time.Second), nil)
				<-ctx.Done()
			}
			return l.Renew(ctx, 0)
		}), nil)
		if terms != 2 {
			t.Errorf("it has led %d times, want 2", terms)
		}
	})
}
