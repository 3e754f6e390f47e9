package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path"
	"sync"
	"time"
)

const (
	defaultMemberTTL = 10 * time.Second
	// maxRenewalPause makes a member return soon after an outage, or once its check passes.
	maxRenewalPause = time.Second
	// registerRetryPause follows an attempt that has failed.
	registerRetryPause = 200 * time.Millisecond
	// leaveTimeout limits how long Close waits for the cluster.
	leaveTimeout = 2 * time.Second
)

// ErrUnhealthy means that a member is not listed because its check fails.
var ErrUnhealthy = errors.New("its check fails")

var (
	errNotRegisteredYet = errors.New("it has not been registered yet")
	errCheckHangs       = errors.New("it has not returned within the TTL")
	errNameTaken        = fmt.Errorf("the name is taken (%w)", ErrBusy)
	errStoredValue      = fmt.Errorf("the name has a stored value, which registering would erase (%w)", fs.ErrExist)
)

// RegisterOptions configure [Locks.Register].
type RegisterOptions struct {
	// TTL is how long the member stays listed if its process is stopped, or if Check hangs. 0 means
	// 10 seconds, and a negative TTL means no limit.
	TTL time.Duration
	// Check, if not nil, keeps the member off the list until it returns nil, and whenever it returns
	// an error. It is called four times per TTL, and at least once a second while it fails. Its
	// context ends after one TTL.
	Check func(context.Context) error
	// Notify, if not nil, is called with each new result of [Registration.Err]. It must not block. By
	// default, errors other than ErrUnhealthy go to log/slog.
	Notify func(error)
}

// A Registration keeps a member listed. It is safe for concurrent use.
type Registration struct {
	path    string
	options RegisterOptions
	member  registeredMember
	stop    context.CancelFunc
	recheck chan struct{}
	hasLeft chan struct{}

	mu  sync.Mutex
	err error
}

// A registeredMember is one member's connection to a keySource.
type registeredMember interface {
	// renew registers the member if necessary. A ttl of 0 means none.
	renew(isHealthy bool, ttl time.Duration) error
	leave()
}

// Register lists a key as a member of the directory, with a value such as its address, until Close
// is called or the process exits. [Locks.ObserveAll] follows the members.
//
// Register returns immediately, and fails only for an invalid key or an empty value. It registers in
// the background as soon as it can: when the daemon is up, the check passes and the name is free. The
// member stays listed through a restart of its daemon, or an outage, of up to a minute.
//
// A member excludes locks on its own key, but not on its directory.
func (s *Locks) Register(key string, value []byte, o RegisterOptions) (*Registration, error) {
	name, err := KeyName(key)
	if err == nil && len(value) == 0 {
		err = fmt.Errorf("%w: a member's value must not be empty", fs.ErrInvalid)
	}
	if err != nil {
		return nil, s.keyError("register", name, err)
	}

	o.TTL = cmp.Or(o.TTL, defaultMemberTTL)
	ctx, stop := context.WithCancel(context.Background())
	r := &Registration{
		path: path.Join(s.dir, name), options: o, member: s.source.newMember(name, bytes.Clone(value)),
		stop: stop, recheck: make(chan struct{}, 1), hasLeft: make(chan struct{}),
	}
	r.err = r.wrap(errNotRegisteredYet)
	results := make(chan error)
	if o.Check != nil {
		go r.repeatCheck(ctx, results)
	}
	go r.keepListed(ctx, results)
	return r, nil
}

// Err returns nil if the last attempt to register or renew has succeeded, and otherwise the reason:
// ErrUnhealthy, ErrBusy if the name is taken, fs.ErrExist if it has a stored value, or any error of
// [OpenLocks]. Maintenance is no error.
func (r *Registration) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Recheck calls the check without waiting for its next turn.
func (r *Registration) Recheck() { signal(r.recheck) }

// Close takes the member off the list. It waits until the cluster has done so, but for at most 2
// seconds. Followers need a moment more, so keep serving for a few seconds.
func (r *Registration) Close() {
	r.stop()
	select {
	case <-r.hasLeft:
	case <-time.After(leaveTimeout):
	}
}

// interval returns the time between two checks that pass.
func (r *Registration) interval() time.Duration {
	if r.options.TTL < 0 {
		return defaultMemberTTL / 4
	}
	return r.options.TTL / 4
}

func (r *Registration) repeatCheck(ctx context.Context, results chan<- error) {
	for {
		start := time.Now()
		limited, cancel := context.WithTimeout(ctx, 4*r.interval())
		err := r.options.Check(limited)
		cancel()
		select {
		case results <- err:
		case <-ctx.Done():
			return
		}

		pause := r.interval()
		if err != nil {
			pause = min(pause, maxRenewalPause)
		}
		select {
		case <-time.After(pause - time.Since(start)):
		case <-r.recheck:
		case <-ctx.Done():
			return
		}
	}
}

func (r *Registration) keepListed(ctx context.Context, results <-chan error) {
	defer close(r.hasLeft)
	defer r.setErr(ErrUnlocked)
	defer r.member.leave()

	var checkErr error
	var overdue, next <-chan time.Time
	if r.options.Check == nil {
		next = time.After(0)
	}
	for {
		if r.options.Check != nil && r.options.TTL > 0 && overdue == nil {
			overdue = time.After(r.options.TTL)
		}
		select {
		case <-next:
		case checkErr = <-results:
			overdue = nil
		case <-overdue:
			overdue = nil
			select {
			case checkErr = <-results: // it was the renewal that took so long
			default:
				checkErr = errCheckHangs
			}
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return
		}
		next = time.After(r.renew(checkErr))
	}
}

// renew returns the time until the next renewal.
func (r *Registration) renew(checkErr error) (pause time.Duration) {
	err := r.member.renew(checkErr == nil, max(r.options.TTL, 0))
	pause = min(r.interval(), maxRenewalPause)
	switch {
	case checkErr != nil:
		err = fmt.Errorf("%w: %w", ErrUnhealthy, checkErr)
	case err != nil:
		pause = min(pause, registerRetryPause)
	}

	if isNews := r.setErr(err); !isNews {
		return pause
	}
	if r.options.Notify != nil {
		r.options.Notify(r.wrap(err))
	} else if err != nil && checkErr == nil {
		slog.Warn("lockfs: cannot register a member; trying again", "path", r.path, "err", err)
	}
	return pause
}

func (r *Registration) setErr(err error) (isNews bool) {
	err = r.wrap(err)
	r.mu.Lock()
	defer r.mu.Unlock()
	isNews = fmt.Sprint(err) != fmt.Sprint(r.err)
	r.err = err
	return isNews
}

func (r *Registration) wrap(err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: "register", Path: r.path, Err: err}
}
