package lease

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
)

const (
	ms         = time.Millisecond
	sessionTTL = 10_000 * ms
	forever    = 1_000_000 * ms
)

// A span is a half-open time interval.
type span [2]time.Duration

func (s span) has(t time.Duration) bool { return s[0] <= t && t < s[1] }

// A history is a simulated scenario of outages and pauses. In every history, the host renews its
// session every 2 s, and the holder gives up when the lease deadline is 2 s away.
type history struct {
	outage        span // no renewal is applied
	daemonStopped span
	holderStopped []span
	oldDaemon     span
}

// reading simulates a CmdLease call. Its arguments are the times at which the call is made and
// handled.
func (h history) reading(asked, now time.Duration) Reading {
	if h.oldDaemon.has(now) {
		return Reading{PolledAt: asked, Deadline: boottime.Never, SessionTTL: assumedTTL}
	}
	renewed := now.Truncate(2000 * ms)
	if h.outage.has(now) {
		renewed = h.outage[0].Truncate(2000 * ms)
	}
	return Reading{PolledAt: asked, Deadline: asked + max(0, renewed+9750*ms-now) - 250*ms, SessionTTL: sessionTTL}
}

// play simulates a holder that polls the lease throughout the scenario h. The daemon takes 3 ms to
// reply to each poll. play returns the time at which the holder stops waiting for a renewal, or 0
// if it is still running after 100 s.
func (h history) play() time.Duration {
	c := newCountdown(h.reading(0, 0), Reading.DefaultGrace)
	var wakeAt, asked time.Duration
ticks:
	for now := ms; now < 100_000*ms; now += ms {
		for _, stopped := range h.holderStopped {
			if stopped.has(now) {
				continue ticks
			}
		}
		if asked != 0 && now >= asked+3*ms && !h.daemonStopped.has(now) {
			c.update(h.reading(asked, now))
			asked = 0
		} else if now < wakeAt {
			continue
		}
		var isDue, isOver bool
		if wakeAt, isDue, isOver = c.advance(now); isOver {
			return now
		} else if isDue && asked == 0 {
			asked = now
		}
	}
	return 0
}

func TestWhenAHolderGivesUp(t *testing.T) {
	cut := span{10_500 * ms, forever} // the lease expires at 19.75 s
	for name, c := range map[string]struct {
		history
		want time.Duration
	}{
		"healthy":                 {history{}, 0},
		"cut off":                 {history{outage: cut}, 17_497 * ms},
		"daemon stopped":          {history{daemonStopped: cut}, 17_497 * ms},
		"renewal at the last":     {history{outage: span{cut[0], 17_400 * ms}}, 0},
		"reload":                  {history{daemonStopped: span{cut[0], 16_000 * ms}}, 0},
		"holder stopped":          {history{holderStopped: []span{{cut[0], 60_000 * ms}}}, 0},
		"stopped while it asks":   {history{holderStopped: []span{{10_001 * ms, 60_000 * ms}}}, 0},
		"stopped twice":           {history{holderStopped: []span{{cut[0], 30_000 * ms}, {30_001 * ms, 60_000 * ms}}}, 0},
		"wakes just in time":      {history{holderStopped: []span{{cut[0], 17_496 * ms}}}, 0},
		"wakes at the deadline":   {history{holderStopped: []span{{cut[0], 19_497 * ms}}}, 0},
		"late, without an answer": {history{daemonStopped: cut, holderStopped: []span{{cut[0], 19_000 * ms}}}, 19_497 * ms},
		"both stopped":            {history{daemonStopped: cut, holderStopped: []span{{cut[0], 60_000 * ms}}}, 61_000 * ms},
		"old daemon":              {history{outage: cut, oldDaemon: span{0, forever}}, 0},
		"upgraded daemon":         {history{outage: cut, oldDaemon: span{0, 5000 * ms}}, 17_497 * ms},
		"downgraded daemon":       {history{oldDaemon: span{5000 * ms, forever}}, 0},
	} {
		if got := c.play(); got != c.want {
			t.Errorf("%s: gives up at %v, want %v", name, got, c.want)
		}
	}
}

func TestDefaultGraceShrinksWithTheSession(t *testing.T) {
	for ttl, want := range map[time.Duration]time.Duration{time.Minute: 2000 * ms, sessionTTL: 2000 * ms, time.Second: 200 * ms} {
		if r := (Reading{SessionTTL: ttl}); r.DefaultGrace() != want || !r.AllowsGrace(want) || r.AllowsGrace(ttl/4) {
			t.Errorf("session of %v: default grace %v, want %v", ttl, r.DefaultGrace(), want)
		}
	}
}

// A process on an overloaded machine wakes up late every time. If each delay earned it more time, it
// would never notice that its daemon is not answering.
func TestHolderThatIsAlwaysLateGivesUp(t *testing.T) {
	for delay, wantWakeups := range map[time.Duration]int{200 * ms: 2, 5000 * ms: 4} {
		c := newCountdown(Reading{PolledAt: 7000 * ms, Deadline: 9500 * ms, SessionTTL: sessionTTL}, Reading.DefaultGrace)
		wakeups := 0
		for wakeAt, isOver := c.nextPollAt, false; !isOver && wakeups < 100; wakeups++ {
			wakeAt, _, isOver = c.advance(wakeAt + delay)
		}
		if wakeups != wantWakeups {
			t.Errorf("a holder that is always %v late gives up at wakeup %d, want %d", delay, wakeups, wantWakeups)
		}
	}
}
