package discovery

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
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

// A member registers as an application does: it leads its own name, and sets the value.
type member struct {
	dir      string
	key      string
	value    []byte
	ttl      time.Duration
	send     func(report)
	renewals chan struct{} // has a value after a check has passed

	isListed atomic.Bool
}

func newMember(r registration, send func(report)) *member {
	dir, name := filepath.Split(string(r.Path))
	return &member{dir: dir + ".", key: keyOf(name), value: r.Value, ttl: r.TTL, send: send, renewals: make(chan struct{}, 1)}
}

// keyOf accepts both a key and the name of its file, as the other commands do.
func keyOf(name string) string {
	if key, err := url.PathUnescape(name); err == nil {
		if fileName, err := client.KeyName(key); err == nil && fileName == name {
			return key
		}
	}
	return name
}

// stayListed registers, and does so again after any failure, until ctx is done.
func (m *member) stayListed(ctx context.Context) {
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
func (m *member) lead(ctx context.Context) error {
	locks, err := client.OpenLocks(m.dir, client.LocksOptions{Lazy: true})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go m.explainWaits(ctx, locks)
	return locks.LeadWithTTL(ctx, m.key, m.ttl, func(term context.Context, lock *client.KeyLock) error {
		return m.hold(ctx, term.Done(), lock)
	})
}

// hold sets the value, and keeps the lock until it is lost or ctx is done.
//
// A leader steps down when it is warned, which is seconds before its lease expires. A member has no
// successor to make way for, so it stays listed in case the lease is renewed after all.
func (m *member) hold(ctx context.Context, warning <-chan struct{}, lock *client.KeyLock) error {
	if err := lock.SetValue(m.value); err != nil {
		return err
	}
	m.isListed.Store(true)
	defer m.isListed.Store(false)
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
func (m *member) explainWaits(ctx context.Context, locks *client.Locks) {
	for pause(ctx, explainInterval) {
		if m.isListed.Load() {
			continue
		}
		err := m.findObstacle(ctx, locks)
		if err != nil && ctx.Err() == nil && !m.isListed.Load() {
			m.send(m.describe(err))
		}
	}
}

func (m *member) findObstacle(ctx context.Context, locks *client.Locks) error {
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
	holder := status.Holders[0]
	return fmt.Errorf("the name is taken by %s:%d (%s); waiting for it", holder.Host, holder.PID, holder.Command)
}

// describe returns the report for an error.
func (m *member) describe(err error) report {
	problem := func(text string, refusalCode int) report {
		return report{Kind: reportProblem, Problem: text, RefusalCode: refusalCode}
	}
	switch {
	case errors.Is(err, client.ErrLost):
		return problem(causeOf(err).Error(), 0)
	case isOutage(err):
		return problem(describeOutage(err)+"; waiting", 0)
	case errors.Is(err, errOtherView):
		return problem(otherViewError("", "").Error(), exit.Unavailable)
	case errors.Is(err, syscall.ENOTEMPTY):
		return problem("the directory is meant for other files, so it cannot be made ephemeral; give the members a directory of their own", exit.Refused)
	case errors.Is(err, fs.ErrPermission):
		return problem(causeOf(err).Error(), exit.Refused)
	case isAny(err, syscall.EFBIG, syscall.ENOTDIR, syscall.ENAMETOOLONG, syscall.ELOOP, syscall.EROFS):
		return problem(exit.Of("", "", err).Error(), exit.Code(err))
	default:
		return problem(causeOf(err).Error(), 0)
	}
}
