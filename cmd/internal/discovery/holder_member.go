package discovery

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/keyname"
)

// A member registers as an application does, with register's orders in place of a check.
type member struct {
	dir   string
	key   string
	value []byte
	ttl   time.Duration // 0 without a check
	send  func(report)

	isHealthy    atomic.Bool
	registration *client.Registration // nil before the first order
}

func newMember(r registration, send func(report)) *member {
	dir, name := filepath.Split(string(r.Path))
	return &member{dir: dir + ".", key: keyOf(name), value: r.Value, ttl: r.TTL, send: send}
}

// keyOf accepts both a key and the name of its file, as the other commands do.
func keyOf(name string) string {
	if key, isKey := keyname.Key(name); isKey {
		return key
	}
	return name
}

func (m *member) obey(orders <-chan order) {
	defer m.leave()
	// The member's TTL is not enough if register is stopped, because we would keep renewing it.
	var expired <-chan time.Time
	for {
		select {
		case <-expired:
			m.isHealthy.Store(false)
		case o, isOpen := <-orders:
			if !isOpen {
				return
			}
			m.isHealthy.Store(o == orderList)
			if o == orderLeave {
				m.leave()
				m.send(report{Kind: reportLeft})
				for range orders { // exiting would look like a crash
				}
				return
			}
			if o == orderList && m.ttl != 0 {
				expired = time.After(m.ttl)
			}
		}
		m.applyHealth()
	}
}

func (m *member) applyHealth() {
	if m.registration == nil {
		m.register()
		return
	}
	m.registration.Recheck()
}

func (m *member) register() {
	locks, err := client.OpenLocks(m.dir, client.LocksOptions{Lazy: true})
	if err == nil {
		options := client.RegisterOptions{TTL: m.ttl, Check: m.check, Notify: func(err error) { m.noteResult(locks, err) }}
		if m.ttl == 0 {
			options.TTL = -1
		}
		m.registration, err = locks.Register(m.key, m.value, options)
	}
	if err != nil {
		m.send(m.describe(err))
	}
}

func (m *member) check(context.Context) error {
	if !m.isHealthy.Load() {
		return errors.New("register has no passed check")
	}
	return nil
}

func (m *member) noteResult(locks *client.Locks, err error) {
	switch {
	case err == nil:
		m.send(report{Kind: reportListed})
	case errors.Is(err, client.ErrUnhealthy): // register has said why
	case errors.Is(err, client.ErrBusy):
		m.send(m.describe(m.findObstacle(context.Background(), locks)))
	case errors.Is(err, client.ErrNotMounted) && errors.Is(checkMount(m.dir), errOtherView):
		m.send(m.describe(errOtherView))
	default:
		problem := m.describe(err)
		problem.IsOutage = isOutage(err)
		m.send(problem)
	}
}

// findObstacle says who has the member's name.
func (m *member) findObstacle(ctx context.Context, locks *client.Locks) error {
	status, err := locks.Status(ctx, m.key)
	if err != nil || len(status.Holders) == 0 {
		return errors.New("the name is locked; waiting for it")
	}
	holder := status.Holders[0]
	return fmt.Errorf("the name is taken by %s:%d (%s); waiting for it", holder.Host, holder.PID, holder.Command)
}

func (m *member) leave() {
	if m.registration != nil {
		m.registration.Close()
		m.registration = nil
	}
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
	case errors.Is(err, client.ErrOldDaemon):
		return problem("the daemon or its format level is older than this program; see lockfs help upgrading", 0)
	case errors.Is(err, fs.ErrExist):
		return problem("the name has a stored value, which registering would erase; give the members a directory of their own", exit.Refused)
	case errors.Is(err, syscall.EISDIR):
		return problem("it is a directory; add the member's NAME to the path", exit.NoInput)
	case errors.Is(err, fs.ErrInvalid):
		return problem(causeOf(err).Error(), exit.Refused)
	case errors.Is(err, fs.ErrPermission):
		return problem(causeOf(err).Error(), exit.Refused)
	case isAny(err, syscall.EFBIG, syscall.ENOTDIR, syscall.ENAMETOOLONG, syscall.ELOOP, syscall.EROFS):
		return problem(exit.Of("", "", err).Error(), exit.Code(err))
	default:
		return problem(causeOf(err).Error(), 0)
	}
}
