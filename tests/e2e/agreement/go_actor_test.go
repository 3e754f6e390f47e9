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
	cancelFollowers []context.CancelFunc

	mu           sync.Mutex
	cancelCall   context.CancelFunc
	outcome      string
	releasedLock *client.KeyLock
	blocks       []goBlock
	explicitLock keyLocker
}

type goCall struct {
	step
	ctx    context.Context
	cancel context.CancelFunc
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

// A renewer is a *client.KeyLock or a *client.LockSet.
type renewer interface {
	Renew(context.Context, time.Duration) error
}

func (a *goActor) withMutex(action func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	action()
}

func (a *goActor) start(s step) {
	ctx, cancel := a.newContext(s)
	a.withMutex(func() {
		a.outcome = "waits"
		a.cancelCall = cancel
	})
	a.calls <- goCall{s, ctx, cancel}
	if s.CancelAfter > 0 {
		time.AfterFunc(time.Duration(s.CancelAfter)*time.Microsecond, cancel)
	}
}

// newContext returns a context with the values of the innermost callback's ctx. A loss does not
// cancel it, because the model lets a block continue then.
func (a *goActor) newContext(s step) (context.Context, context.CancelFunc) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if s.OmitsContext || len(a.blocks) == 0 {
		return context.WithCancel(a.scenario.ctx)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(a.blocks[len(a.blocks)-1].ctx))
	context.AfterFunc(a.scenario.ctx, cancel)
	return ctx, cancel
}

func (a *goActor) cancel() { a.withMutex(func() { a.cancelCall() }) }

// serve makes calls, and returns the step that ends the innermost block.
func (a *goActor) serve() step {
	for {
		select {
		case <-a.scenario.ctx.Done():
			return step{Op: "leave"}
		case c := <-a.calls:
			if c.Op == "leave" || c.Op == "fail" || c.Op == "resign" {
				return c.step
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
		KeepValidOnError:  c.KeepValid,
	}
	if c.Shorthand {
		o.Shared = o.Mode == client.PR
		o.Mode = 0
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
			return a.runBlock(c, set, goBlock{ctx, locks})
		})
	case "lockDirectory":
		return a.lockDirectory(c, o)
	case "lockSlot":
		return a.scenario.slots.Do(c.ctx, o, a.workOn(c, slotName))
	case "lead":
		if o.TTL == 0 {
			return a.scenario.locks.Lead(c.ctx, c.Name, a.workOn(c, c.Name))
		}
		return a.scenario.locks.LeadWithTTL(c.ctx, c.Name, o.TTL, a.workOn(c, c.Name))
	case "convert":
		return a.convert(c, o)
	case "renew":
		return a.findLock(c.Name).Renew(c.ctx, o.TTL)
	case "set":
		return a.findLock(c.Name).SetValue([]byte(c.Value))
	default:
		panic("unknown step " + c.Op)
	}
}

func (a *goActor) lockDirectory(c goCall, o client.LockOptions) error {
	work := a.workOn(c, directoryName)
	if !c.Explicit {
		return a.scenario.directory.DoDirectory(c.ctx, o, work)
	}
	return a.scenario.directory.DoTree(c.ctx, o, func(ctx context.Context, d *client.DirectoryLock) error {
		var locker keyLocker = d
		if a.scenario.directory != a.scenario.locks {
			locker = d.Within(a.scenario.locks)
		}
		if c.CancelAfter == 0 {
			a.withMutex(func() { a.explicitLock = locker })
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
		return a.runBlock(c, l, goBlock{ctx, map[string]*client.KeyLock{name: l}})
	}
}

func (a *goActor) runBlock(c goCall, held renewer, b goBlock) error {
	if c.CancelAfter > 0 {
		return nil
	}
	if c.Extend > 0 {
		if err := held.Renew(b.ctx, time.Duration(c.Extend)*time.Millisecond); err != nil {
			return err
		}
	}
	a.withMutex(func() {
		a.blocks = append(a.blocks, b)
		a.outcome = "ok"
	})
	end := a.serve()
	a.withMutex(func() {
		a.blocks = a.blocks[:len(a.blocks)-1]
		a.cancelCall = c.cancel // Lead may campaign again
		for _, l := range b.locks {
			a.releasedLock = l
		}
	})

	switch end.Op {
	case "fail":
		return errWorkFailed
	case "resign":
		return resign(c, b, end.Value)
	default:
		return nil
	}
}

// resign is the end of a leader's function; see model.resign.
func resign(campaign goCall, b goBlock, value string) error {
	campaign.cancel()
	<-b.ctx.Done()
	l := b.locks[campaign.Name]
	if value != "" {
		if err := l.SetValue([]byte(value)); err != nil {
			return err
		}
	}
	if campaign.TTL > 0 && l.Renew(b.ctx, 0) == nil {
		return errWorkFailed
	}
	return nil
}

func (a *goActor) findLock(name string) *client.KeyLock {
	if name == releasedName {
		return a.releasedLock
	}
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
