package discovery

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/client"
)

const (
	// retryPause and refusalPause are the times between a failure and the next attempt to register.
	retryPause   = 200 * time.Millisecond
	refusalPause = 5 * time.Second
	// explainInterval is how often a member that is not listed looks for the reason.
	explainInterval = time.Second
	// lossPollInterval is how often a lock is checked once its lease has come close to expiring.
	lossPollInterval = 250 * time.Millisecond
)

// A memberLock lists a member below format level 6, which has no members in the replicated state. It
// leads the member's name, and sets the value.
type memberLock struct {
	*member
	renewals  chan struct{} // has a value after a check has passed
	termEnded chan struct{} // has a value after the lock was lost or released
	isListed  atomic.Bool

	stop func() // unlists the member; nil unless it should be listed
}

func newMemberLock(m *member) *memberLock {
	return &memberLock{member: m, renewals: make(chan struct{}, 1), termEnded: make(chan struct{}, 1)}
}

func (m *memberLock) list() {
	if m.stop != nil {
		notify(m.renewals)
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { m.stayListed(ctx) })
	m.stop = func() {
		cancel()
		running.Wait()
	}
}

func (m *memberLock) unlist() {
	if m.stop != nil {
		m.stop()
		m.stop = nil
	}
}

// stayListed registers, and does so again after any failure, until ctx is done.
func (m *memberLock) stayListed(ctx context.Context) {
	for {
		err := m.lead(ctx)
		if ctx.Err() != nil {
			return
		}
		problem := m.describe(err)
		m.send(problem)

		wait := retryPause
		if problem.RefusalCode != 0 {
			wait = refusalPause
		}
		if !pause(ctx, wait) {
			return
		}
	}
}

// lead continues through outages, and returns any other error.
func (m *memberLock) lead(ctx context.Context) error {
	locks, err := client.OpenLocks(m.dir, client.LocksOptions{Lazy: true})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go m.explainWaits(ctx, locks)

	var refusal error
	err = locks.LeadWithTTL(ctx, m.key, m.ttl, func(term context.Context, lock *client.KeyLock) error {
		if refusal = m.checkValue(lock); refusal != nil {
			return nil // an error would mark the value invalid
		}
		return m.hold(ctx, term.Done(), lock)
	})
	return cmp.Or(err, refusal)
}

// checkValue keeps a member from replacing a setting. A former member's value has gone with its
// term.
func (m *memberLock) checkValue(lock *client.KeyLock) error {
	value, err := lock.Value()
	if err != nil || len(value) == 0 || mayHaveFormerMembers(m.dir) {
		return err
	}
	return errStoredValue
}

// mayHaveFormerMembers reports whether a directory was set up below format level 6 or by 0.12,
// where a member's value outlasts its term.
func mayHaveFormerMembers(dir string) bool {
	setting := make([]byte, 1)
	if size, err := unix.Getxattr(dir, "user.lockfs.ephemeral", setting); err == nil && string(setting[:size]) == "1" {
		return true
	}
	_, err := unix.Getxattr(dir, "user.lockfs-mixed-keys", nil)
	return err == nil
}

// hold sets the value, and keeps the lock until it is lost or ctx is done.
//
// A leader steps down when it is warned, which is seconds before its lease expires. A member has no
// successor to make way for, so it stays listed in case the lease is renewed after all.
func (m *memberLock) hold(ctx context.Context, warning <-chan struct{}, lock *client.KeyLock) error {
	if err := lock.SetValue(m.value); err != nil {
		return err
	}
	m.isListed.Store(true)
	defer m.isListed.Store(false)
	defer notify(m.termEnded)
	m.send(report{Kind: reportListed})

	var poll <-chan time.Time
	for {
		select {
		case <-m.renewals:
			_ = lock.Renew(ctx, 0) // if this keeps failing, the TTL expires and the lock is lost
		case <-warning:
			warning = nil
			poll = time.Tick(lossPollInterval)
		case <-poll:
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return nil
		}
		if err := lock.Err(); err != nil {
			m.send(m.describe(err))
			return err
		}
	}
}

// explainWaits reports why the member is not listed, because LeadWithTTL waits in silence.
func (m *memberLock) explainWaits(ctx context.Context, locks *client.Locks) {
	for pause(ctx, explainInterval) {
		if m.isListed.Load() {
			continue
		}
		err := m.explainWait(ctx, locks)
		if err != nil && ctx.Err() == nil && !m.isListed.Load() {
			m.send(m.describe(err))
		}
	}
}

func (m *memberLock) explainWait(ctx context.Context, locks *client.Locks) error {
	if err := checkMount(m.dir); err != nil {
		return err
	}
	status, err := locks.Status(ctx, m.key)
	if err != nil || status.Waiters == 0 {
		return nil // the request is under way, or will report its own error
	}
	if len(status.Holders) == 0 {
		return errors.New("its request is waiting, probably behind one for the whole directory, such as that of lockfs commit; see lockfs why")
	}
	return m.findObstacle(ctx, locks)
}
