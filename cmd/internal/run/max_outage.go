package run

import (
	"errors"
	"math"
	"math/rand/v2"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/fs/ioc"
)

// longestOutage is the largest allowed value of --max-outage.
const longestOutage = 24 * time.Hour

// outageTolerance holds the --max-outage setting and the state of the resulting keyed lock.
type outageTolerance struct {
	limit     time.Duration        // 0 without --max-outage
	reclaimer *supervise.Reclaimer // nil until the lock has its key
}

func (t *outageTolerance) register(f *pflag.FlagSet) {
	f.Func("max-outage", "keep CMD running through an outage of up to `DURATION`", func(text string) (err error) {
		t.limit, err = duration.Parse(text)
		if err == nil && (t.limit <= 0 || t.limit > longestOutage) {
			return errors.New("expected more than 0 and at most 24h")
		}
		return err
	})
}

// checkMaxOutage rejects flags that conflict with --max-outage, and sets those that it implies.
func (o *options) checkMaxOutage(hasCommand bool) error {
	switch {
	case o.outage.limit == 0:
		return nil
	case !hasCommand:
		return exit.Usagef("run", "--max-outage needs PATH and CMD")
	case o.ttl != 0 || o.isPersistent() || o.isAdoption() || o.reentrant || o.unlock || o.byteRange.isWanted:
		return exit.Usagef("run", "--max-outage cannot be combined with --ttl, --persistent, --adopt, --reentrant, -u or byte ranges")
	case o.noFork || o.onLoss == 0:
		return exit.Usagef("run", "--max-outage cannot be combined with -F or --on-loss ignore, because run must be able to terminate CMD")
	case o.hasGrace && o.grace > o.outage.limit:
		return exit.Usagef("run", "--grace counts as part of --max-outage, so it cannot be longer")
	}
	o.closeInChild, o.terminatesChildren = true, true
	return nil
}

// makeKeyedLock turns h into a keyed lock if --max-outage is set. On success, the caller must later
// call releaseKey.
func (o *options) makeKeyedLock(h acquiredLock) error {
	if o.outage.limit == 0 {
		return nil
	}
	o.delaySignals()
	fd, err := openWithoutLock(h.path) // check now that a reclaim could reopen it
	if err == nil {
		unix.Close(fd)
		o.outage.reclaimer, err = supervise.StartReclaimer(supervise.KeyedLock{
			Path: h.path, FD: h.fd, Key: 1 + rand.Uint64N(math.MaxUint64), MaxOutage: o.outage.limit,
			Flags: o.request.Bits() & (ioc.NoBAST | ioc.NoDlckBlk), ReportsBlocking: o.onBlocking != 0, IsQuiet: o.quiet,
		})
	}
	if err != nil {
		return holdError(h.path, err)
	}
	return nil
}

// underLock calls change, which writes to the locked file. If the lock is a keyed lock and the
// cluster is unavailable, underLock first waits until the lock has been reclaimed. The cluster may
// fail again, so with a keyed lock it makes up to three attempts.
func (t *outageTolerance) underLock(change func() error) error {
	for attempt := 1; ; attempt++ {
		hasLock := t.reclaimer != nil && t.reclaimer.AwaitLock()
		if err := change(); err == nil || !hasLock || attempt == 3 {
			return err
		}
	}
}

// markInterrupted arranges for the file's value to be marked invalid when the keyed lock is
// released. Setting ioc.IvClose on the lock's descriptor would not be enough, because the lock gets
// a new descriptor after each outage.
func (t *outageTolerance) markInterrupted() {
	if t.reclaimer != nil {
		t.reclaimer.MarkInterrupted()
	}
}

// releaseKey removes the lock's key, if it has one. Without a key, the lock does not outlive its
// descriptor.
func (t *outageTolerance) releaseKey() {
	if t.reclaimer != nil {
		t.reclaimer.Release()
		t.reclaimer = nil
	}
}
