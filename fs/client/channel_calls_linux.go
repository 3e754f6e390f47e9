package client

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// A channelCall is a get, a set or a conversion of a held lock.
type channelCall struct {
	id          uint32
	done        chan struct{} // closed once the fields below are final
	interrupted chan struct{} // receives a value when the lock is lost or unlocked

	err     error
	value   []byte
	isValid bool
}

// call queues a line such as "get tag=7 id=1", to which addRest adds any further fields.
func (l *channelLock) call(prefix string, addRest func(*channel)) (*channelCall, error) {
	c := l.channel
	c.mu.Lock()
	defer c.mu.Unlock()
	if l.isUnlocked {
		return nil, ErrUnlocked
	}
	if c.hasEnded {
		return nil, unix.ENOTCONN
	}

	l.lastCallID = max(l.lastCallID+1, 1)
	call := &channelCall{id: l.lastCallID, done: make(chan struct{}), interrupted: make(chan struct{}, 1)}
	l.calls = append(l.calls, call)
	if l.loss != nil {
		signal(call.interrupted)
	}
	c.startLine(prefix, l.tag)
	c.addNumber(" id=", uint64(call.id))
	addRest(c)
	c.endLine()
	return call, nil
}

func (l *channelLock) get() (*channelCall, error) { return l.call("get tag=", ignore) }

// findCall returns nil for a repeated answer. The caller must hold channel.mu, as for the next two.
func (l *channelLock) findCall(answer string) *channelCall {
	id := numberField(answer, " id=")
	for _, call := range l.calls {
		if uint64(call.id) == id {
			return call
		}
	}
	return nil
}

func (l *channelLock) finishCall(call *channelCall, err error) {
	l.calls = slices.DeleteFunc(l.calls, func(other *channelCall) bool { return other == call })
	call.err = err
	close(call.done)
}

func (l *channelLock) interruptCalls() {
	for _, call := range l.calls {
		signal(call.interrupted)
	}
}

// noteAnswer handles a line of the kind "value" or "done".
func (l *channelLock) noteAnswer(kind, line string) {
	call := l.findCall(line)
	switch {
	case call == nil:
	case kind == "value":
		call.value = append(call.value, ioc.Field(line, "data")...)
	default:
		call.isValid = numberField(line, " valid=") == 1
		l.finishCall(call, errnoField(line))
	}
}

func (l *channelLock) noteConversion(line string) {
	call := l.findCall(line)
	if call == nil {
		return
	}
	err := errnoField(line)
	if err == nil {
		mode := parseMode(ioc.Field(line, "mode"))
		if mode != l.mode {
			clearSignal(l.blocked) // the next line says if the new mode blocks a request too
		}
		l.mode = mode
		l.token = numberField(line, " token=")
	}
	l.finishCall(call, err)
}

func (l *channelLock) path() string { return l.dir.path + "/" + l.name }

func (l *channelLock) Value() ([]byte, error) {
	call, err := l.get()
	if err == nil {
		<-call.done
		err = call.err
	}
	if err == nil && len(call.value) == 0 && l.Mode() == NL {
		err = unix.EACCES
	}
	if err != nil {
		return nil, pathError("read", l.path(), err, heldErrors)
	}
	if call.value == nil {
		return []byte{}, nil
	}
	return call.value, nil
}

func (l *channelLock) SetValue(value []byte) error {
	if l.channel.isReadOnly {
		value = nil // the daemon refuses any value, and this one may not fit in a file name
	}
	l.commits.Add(1)
	defer l.commits.Add(-1)
	call, err := l.call("set tag=", func(c *channel) {
		c.addText(" data=")
		c.addEscaped(value)
	})
	if err == nil {
		<-call.done
		err = call.err
	}
	return pathError("write", l.path(), err, heldErrors)
}

func (l *channelLock) readValidity() bool {
	call, err := l.get()
	if err != nil {
		return false
	}
	select {
	case <-call.done:
		return call.isValid && l.knownEnd() == nil
	case <-call.interrupted:
		return false
	}
}

// Err asks the daemon, which reports a loss ahead of its answer. The question would wait behind a
// commit, so it is left out during one.
func (l *channelLock) Err() error {
	l.channel.mu.Lock()
	loss, shouldAsk := l.loss, l.endReason() == nil && l.commits.Load() == 0
	l.channel.mu.Unlock()
	if !shouldAsk {
		return loss
	}

	if call, err := l.get(); err == nil {
		select {
		case <-call.done:
		case <-call.interrupted:
		}
	}
	l.channel.mu.Lock()
	defer l.channel.mu.Unlock()
	return l.loss
}

func (l *channelLock) convertKey(ctx context.Context, o LockOptions) error {
	if !l.Mode().covers(o.Mode) {
		o.DetectDeadlocks = true // otherwise two upgrading readers would wait forever
	}
	o.TTL = 0 // it keeps running
	return l.convert(ctx, o)
}

// restartTTL converts the lock to the mode that it has, which changes only the options.
func (l *channelLock) restartTTL(o LockOptions) error {
	o.Mode = l.Mode()
	o.TTL = min(o.TTL, ioc.MaxTime)
	return l.convert(context.Background(), o)
}

// convert waits for the daemon even if ctx is done, because the mode would otherwise be unknown.
func (l *channelLock) convert(ctx context.Context, o LockOptions) error {
	if err := cmp.Or(l.knownEnd(), ctx.Err()); err != nil {
		return err
	}
	canceled := ctx.Done()
	if l.Mode().covers(o.mode()) {
		canceled = nil // it waits for no holder
	}
	call, err := l.call("convert tag=", func(c *channel) { c.addOptions(o) })
	if err != nil {
		return cmp.Or(l.knownEnd(), err)
	}

	for {
		select {
		case <-canceled:
			canceled = nil
			l.cancelConversion()
		case <-call.interrupted:
			l.cancelConversion()
			return l.knownEnd()
		case <-call.done:
			switch {
			case call.err == nil:
				return nil
			case errors.Is(call.err, unix.ECANCELED):
				return cmp.Or(l.knownEnd(), ctx.Err(), call.err)
			default:
				return cmp.Or(l.knownEnd(), explainErrno(call.err, heldErrors))
			}
		}
	}
}

func (l *channelLock) cancelConversion() {
	c := l.channel
	c.mu.Lock()
	defer c.mu.Unlock()
	if !l.isUnlocked && !c.hasEnded {
		c.startLine("cancel tag=", l.tag)
		c.endLine()
	}
}
