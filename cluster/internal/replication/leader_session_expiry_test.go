package replication

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/ratelog"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/lockd/state/statetest"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// expirerTest wraps a SessionExpirer for testing. It applies each proposal to a state immediately,
// and records the proposal and its time in the lines field.
type expirerTest struct {
	*SessionExpirer
	start time.Time
	state *state.State
	index uint64
	lines []string
	lost  atomic.Bool // drop proposals instead of applying them

	isRefusing atomic.Bool

	logText strings.Builder
}

func newExpirerTest() *expirerTest {
	d := &expirerTest{start: time.Now(), state: state.New()}
	d.SessionExpirer = NewSessionExpirer(ratelog.New(slog.New(slog.NewTextHandler(&d.logText, nil))), func(cmds []*statepb.Command, done func(error)) error {
		for _, c := range cmds {
			switch op := c.Op.(type) {
			case *statepb.Command_Renew:
				var of []string
				for _, r := range op.Renew.Renewals {
					of = append(of, fmt.Sprintf("%d@%d", r.Session, r.Stamp))
				}
				d.line("renew %s", strings.Join(of, " "))
			case *statepb.Command_EndSession:
				d.line("end %d renewed %d", op.EndSession.Session, op.EndSession.RenewedIndex)
			}
		}
		switch {
		case d.isRefusing.Load():
			return ErrTooMany
		case d.lost.Load():
			go done(ErrNoLeader)
		default:
			go func() {
				d.apply(cmds...)
				done(nil)
			}()
		}
		return nil
	}, nil)
	return d
}

// open opens a session with a TTL of ten seconds.
func (d *expirerTest) open(host string, nonce uint64) {
	d.apply(&statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: host, Nonce: nonce}}})
}

func (d *expirerTest) line(f string, args ...any) {
	d.lines = append(d.lines, fmt.Sprintf("%.1f ", time.Since(d.start).Seconds())+fmt.Sprintf(f, args...))
}

func (d *expirerTest) apply(cmds ...*statepb.Command) {
	if d.index == 0 {
		cmds = slices.Insert(cmds, 0, statetest.RaiseLevel(state.NewestLevel))
	}
	d.index++
	changes, err := d.state.Apply(d.index, state.EncodeEntry(cmds))
	if err != nil {
		panic(err)
	}
	d.HandleChanges(changes, d.state.View())
}

func (d *expirerTest) want(t *testing.T, lines ...string) {
	t.Helper()
	synctest.Wait()
	if !slices.Equal(d.lines, lines) {
		t.Errorf("proposed:\n%s\nwant:\n%s", strings.Join(d.lines, "\n"), strings.Join(lines, "\n"))
	}
	d.lines = nil
}

func TestRenewalsAreGathered(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		d := newExpirerTest()
		d.open("a", 1)
		d.open("b", 2)
		d.StartLeading(d.state.View)
		faketime.Sleep(3 * time.Second)
		d.Renew(1, 100) // waits a hundredth of the TTL for others
		d.Renew(2, 200) // joins the same entry
		faketime.Sleep(110 * time.Millisecond)
		d.Renew(1, 101) // a fortieth of the TTL after the last
		d.Renew(1, 102) // replaces the previous stamp
		faketime.Sleep(5 * time.Second)
		d.want(t, "3.1 renew 1@100 2@200", "3.4 renew 1@102")
		// While this host is not the leader, renewals are buffered.
		d.StopLeading()
		d.Renew(2, 201)
		faketime.Sleep(5 * time.Second)
		d.want(t)
		d.StartLeading(d.state.View)
		d.want(t, "13.1 renew 2@201")
		d.Stop()
	})
}

func TestSessionsExpire(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		d := newExpirerTest()
		d.open("a", 1) // session 1
		d.open("b", 2) // session 2
		faketime.Sleep(8 * time.Second)
		d.StartLeading(d.state.View) // restarts the timers: both expire at 18
		faketime.Sleep(6 * time.Second)
		d.Renew(2, 7) // applied at 14.1 as entry 3, so it expires at 24.1
		faketime.Sleep(5 * time.Second)
		d.want(t, "14.1 renew 2@7", "18.0 end 1 renewed 1")
		d.open("c", 3) // at 19, as entry 5
		d.lost.Store(true)
		faketime.Sleep(8 * time.Second)
		d.want(t, "24.1 end 2 renewed 3", "25.1 end 2 renewed 3", "26.1 end 2 renewed 3")
		d.StopLeading()
		faketime.Sleep(time.Minute)
		d.want(t)
		d.lost.Store(false)
		d.StartLeading(d.state.View)
		faketime.Sleep(time.Minute)
		d.want(t, "97.0 end 2 renewed 3", "97.0 end 5 renewed 5")
		d.Stop()
	})
}

// A leader that was deposed while it was paused proposes to expire all sessions when it resumes.
// Those proposals are never applied, so the host must not log that the sessions expired.
func TestExpiryIsLoggedOnlyWhenItIsApplied(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		d := newExpirerTest()
		defer d.Stop()
		d.open("a", 1)
		for _, isLost := range []bool{true, false} {
			d.lost.Store(isLost)
			d.StartLeading(d.state.View)
			faketime.Sleep(13 * time.Second)
			d.StopLeading()
			if text := d.logText.String(); strings.Contains(text, "session expired") == isLost {
				t.Errorf("the proposal is lost: %v; the log has %q", isLost, text)
			}
		}
	})
}

func TestFailedRenewalDoesNotDelayTheNext(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		d := newExpirerTest()
		defer d.Stop()
		d.open("a", 1)
		d.StartLeading(d.state.View)

		for i, failure := range []*atomic.Bool{&d.lost, &d.isRefusing, new(atomic.Bool)} {
			failure.Store(true)
			d.Renew(1, int64(i))
			faketime.Sleep(time.Second)
			failure.Store(false)
		}
		d.want(t, "0.1 renew 1@0", "1.1 renew 1@1", "2.1 renew 1@2")
	})
}
