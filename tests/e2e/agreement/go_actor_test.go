package agreement

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

var errWorkFailed = errors.New("the work failed")

// A goActor is a goroutine of the Go driver.
type goActor struct {
	scenario        *goScenario
	calls           chan goCall
	cancelCall      context.CancelFunc
	cancelFollowers []context.CancelFunc

	mu           sync.Mutex
	outcome      string
	blocks       []goBlock
	explicitLock keyLocker
}

type goCall struct {
	step
	ctx context.Context
}

type goBlock struct {
	ctx   context.Context
	locks map[string]*client.KeyLock
}

// A keyLocker is a *client.Locks or a *client.DirectoryLock.
type keyLocker interface {
	Do(context.Context, string, client.LockOptions, func(context.Context, *client.KeyLock) error) error
	DoAll(context.Context, []string, client.LockOptions, func(context.Context, *client.LockSet) error) error
}

func (a *goActor) withMutex(action func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	action()
}

func (a *goActor) start(s step) {
	a.withMutex(func() { a.outcome = "waits" })
	ctx, cancel := context.WithCancel(a.scenario.ctx)
	a.cancelCall = cancel
	a.calls <- goCall{s, ctx}
	if s.CancelAfter > 0 {
		time.AfterFunc(time.Duration(s.CancelAfter)*time.Microsecond, cancel)
	}
}

// serve makes calls until it is told to end the innermost block.
func (a *goActor) serve() error {
	for {
		select {
		case <-a.scenario.ctx.Done():
			return nil
		case c := <-a.calls:
			switch c.Op {
			case "leave":
				return nil
			case "fail":
				return errWorkFailed
			}
			outcome := describeGoError(a.call(c))
			a.withMutex(func() { a.outcome = outcome })
		}
	}
}

func (a *goActor) call(c goCall) error {
	o := client.LockOptions{
		Mode:              client.Mode(c.mode()),
		Try:               c.Try,
		Timeout:           time.Duration(c.Timeout) * time.Millisecond,
		TTL:               time.Duration(c.TTL) * time.Millisecond,
		DetectDeadlocks:   c.Detect,
		InvalidateOnError: c.Invalidate,
	}
	var locker keyLocker = a.scenario.locks
	if owner := a.scenario.actors[c.Through]; owner != nil {
		owner.withMutex(func() { locker = owner.explicitLock })
	}

	switch c.Op {
	case "lock":
		return locker.Do(c.ctx, c.Name, o, a.workOn(c, c.Name))
	case "lockAll":
		return locker.DoAll(c.ctx, c.Keys, o, func(ctx context.Context, set *client.LockSet) error {
			locks := map[string]*client.KeyLock{}
			for _, key := range c.Keys {
				locks[key] = set.Get(key)
			}
			return a.runBlock(c, goBlock{ctx, locks})
		})
	case "lockDirectory":
		return a.lockDirectory(c, o)
	case "lockSlot":
		return a.scenario.slots.Do(c.ctx, o, a.workOn(c, slotName))
	case "convert":
		return a.convert(c, o)
	case "renew":
		return a.findLock(c.Name).Renew(c.ctx, 0)
	case "expire":
		return a.findLock(c.Name).Renew(c.ctx, time.Millisecond)
	case "set":
		return a.findLock(c.Name).SetValue([]byte(c.Value))
	default:
		panic("unknown step " + c.Op)
	}
}

func (a *goActor) lockDirectory(c goCall, o client.LockOptions) error {
	work := a.workOn(c, directoryName)
	if !c.Explicit {
		return a.scenario.locks.DoDirectory(c.ctx, o, work)
	}
	return a.scenario.locks.DoTree(c.ctx, o, func(ctx context.Context, d *client.DirectoryLock) error {
		if c.CancelAfter == 0 {
			a.withMutex(func() { a.explicitLock = d })
		}
		return work(ctx, d.KeyLock)
	})
}

func (a *goActor) convert(c goCall, o client.LockOptions) error {
	l := a.findLock(c.Name)
	oldMode := l.Mode()
	err := l.Convert(c.ctx, o.Mode, client.ConvertOptions{Try: o.Try, Timeout: o.Timeout})
	if err == nil && c.CancelAfter > 0 {
		return l.Convert(a.scenario.ctx, oldMode, client.ConvertOptions{})
	}
	return err
}

func (a *goActor) workOn(c goCall, name string) func(context.Context, *client.KeyLock) error {
	return func(ctx context.Context, l *client.KeyLock) error {
		return a.runBlock(c, goBlock{ctx, map[string]*client.KeyLock{name: l}})
	}
}

func (a *goActor) runBlock(c goCall, b goBlock) error {
	if c.CancelAfter > 0 {
		return nil
	}
	a.withMutex(func() {
		a.blocks = append(a.blocks, b)
		a.outcome = "ok"
	})
	defer a.withMutex(func() { a.blocks = a.blocks[:len(a.blocks)-1] })
	return a.serve()
}

func (a *goActor) findLock(name string) *client.KeyLock {
	for _, b := range slices.Backward(a.blocks) {
		if l := b.locks[name]; l != nil {
			return l
		}
	}
	return nil
}

func (a *goActor) report(facts reportedFacts, number int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	facts[fmt.Sprint("actor ", number)] = a.outcome
	for depth, b := range a.blocks {
		for name, l := range b.locks {
			id := fmt.Sprintf("%d.%d.%s", number, depth, name)
			facts["lock "+id] = describeGoLock(b.ctx, l)
			facts["wanted "+id] = fmt.Sprint(len(l.Blocked()) > 0)
			if name == slotName {
				facts["number "+id] = fmt.Sprint(l.Slot())
			}
		}
	}
}

func describeGoLock(ctx context.Context, l *client.KeyLock) string {
	if ctx.Err() != nil {
		return describeGoError(context.Cause(ctx))
	}
	value, err := l.Value()
	if err != nil && l.Mode() != client.NL { // under NL, the empty value comes with an error
		return err.Error()
	}
	return fmt.Sprintf("%v #%d value=%s valid=%t", l.Mode(), l.Token(), value, l.Valid())
}

func describeGoError(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, client.ErrLost):
		return "lost"
	case errors.Is(err, errWorkFailed):
		return "failed"
	case errors.Is(err, client.ErrBusy):
		return "busy"
	case errors.Is(err, client.ErrDeadlock):
		return "deadlock"
	case errors.Is(err, client.ErrTimeout):
		return timeoutPrefix + err.Error()
	case errors.Is(err, context.Canceled):
		return "canceled"
	case errors.Is(err, client.ErrUnlocked), errors.Is(err, fs.ErrPermission), errors.Is(err, fs.ErrInvalid):
		return "refused"
	default:
		return err.Error()
	}
}
