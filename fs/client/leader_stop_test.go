package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

func TestCancellationEndsALeaderThatOnlyRenews(t *testing.T) {
	locks := client.NewFakeLocks(client.LocksOptions{})
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	err := locks.LeadWithTTL(ctx, "a", time.Hour, func(ctx context.Context, l *client.KeyLock) error {
		stop()
		return l.Renew(ctx, 0)
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("LeadWithTTL = %v, want context.Canceled", err)
	}
}
