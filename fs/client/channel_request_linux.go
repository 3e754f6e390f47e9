package client

import (
	"context"
	"time"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
)

// A channelRequest describes a request for a file, or for directoryName.
type channelRequest struct {
	LockOptions
	name        string
	use         string // "key", "keep" or "term"; empty for an ordinary file
	task        uint32
	isLeader    bool
	wantsNotice bool
	isImpatient bool // its deadline is within shortWait
	onAnswer    func()
}

// shortWait is a timeout with which a key waits through only the short pauses that a request for its
// directory causes. The daemon is told of no other, because the caller's own timer ends the wait.
const shortWait = 2749 * time.Millisecond

func hasShortDeadline(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) < shortWait
}

var aliasModes = [...]string{NL: " nl", CR: " cr", CW: " cw", PR: " pr", PW: " pw", EX: " ex"}

// request queues a request, which the caller must end with startUnlock even if it is refused. It
// returns nil if the directory has been detached.
func (a *attachment) request(r channelRequest) *channelLock {
	c := a.channel
	l := &channelLock{
		channel: c, dir: a, name: r.name, taskNumber: r.task, isLeader: r.isLeader, onAnswer: r.onAnswer,
		wake: make(chan struct{}, 1), answer: errWaiting, mode: r.mode(),
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if a.position == nil {
		return nil
	}
	c.lastTag++
	l.tag = c.lastTag
	c.locks[l.tag] = l

	c.startLine("lock tag=", l.tag)
	c.addNumber(" dir=", uint64(a.number))
	c.addText(" name=")
	c.addText(r.name)
	c.addOptions(r.LockOptions)
	c.addRequestOptions(r)
	c.endLine()
	return l
}

// addOptions adds the mode, and the options that a request and a conversion have in common.
func (c *channel) addOptions(o LockOptions) {
	c.addText(aliasModes[o.mode()])
	if o.Try {
		c.addText(",wait=0")
	}
	if o.TTL == ioc.Forever {
		c.addText(",ttl=forever")
	} else if o.TTL > 0 {
		c.addDuration(",ttl=", o.TTL)
	}
	if !o.DetectDeadlocks {
		c.addText(",nodlckwt")
	}
	if o.InvalidateOnError {
		c.addText(",ivclose")
	}
}

func (c *channel) addRequestOptions(r channelRequest) {
	c.addText(",blocking")
	if r.name != directoryName {
		c.addText(",create")
	}
	if r.name != directoryName && r.use != "" {
		c.addText(",")
		c.addText(r.use)
	}
	if r.isImpatient && !r.Try {
		c.addDuration(",wait=", shortWait)
	}
	if r.task != 0 {
		c.addNumber(",task=", uint64(r.task))
	}
	switch {
	case r.isLeader && r.TTL > 0: // nobody waits after the TTL has expired
		c.addText(",leader")
	case r.isLeader:
		c.addDuration(",grace=", lease.DefaultGrace)
	case r.wantsNotice:
		c.addText(",notice")
	}
}
