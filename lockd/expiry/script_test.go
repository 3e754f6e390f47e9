package expiry

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/lockd/state/statetest"
)

// TestScripts runs the golden scripts in testdata. Each directive first advances the clock to S
// seconds, printing and applying the commands that become due. It then runs its input lines:
//
//	run at=S [level=N]    the first directive can name a format level other than the newest
//	lead                  become the leader
//	follow                stop being the leader
//	hand-over             print the renewals to forward to the leader
//	open HOST TTL         open a session; TTL is in seconds
//	renew SESSION STAMP   renew a session; STAMP is when its host sent the renewal
//	hold SECONDS          create a hold with this duration, and close its session
//	put-off               report that an entry has deferred its deadlock search
//	lose                  start dropping the proposed commands
//	find                  stop dropping them
//	stall                 start holding back the proposed commands, as a slow disk would
//	resume                apply those commands, and stop holding them back
//	fail                  drop those commands, and stop holding them back
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		r := &script{d: New(1), s: state.New(), level: state.NewestLevel}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var at float64
			d.ScanArgs(t, "at", &at)
			d.MaybeScanArgs(t, "level", &r.level)
			r.out.Reset()
			r.until(t, int64(at*1e9))
			for _, line := range strings.Split(d.Input, "\n") {
				r.line(t, line)
				r.until(t, r.now)
			}
			return r.out.String()
		})
	})
}

type script struct {
	d    *Tracker
	s    *state.State
	now  int64
	lost bool
	out  strings.Builder

	level     int
	isStalled bool
	inFlight  [][]*statepb.Command
}

// until advances the clock to the given time, printing and applying the commands that become due.
func (r *script) until(t *testing.T, end int64) {
	for {
		at, ok := r.d.NextDue()
		if !ok || at > end {
			break
		}

		r.now = max(r.now, at)
		cmds, ended := r.d.TakeDue(r.now, r.now)
		if len(cmds) == 0 {
			t.Fatalf("nothing is due at %d", at)
		}

		fmt.Fprintf(&r.out, "%.1f:", float64(r.now)/1e9)
		for _, c := range cmds {
			switch op := c.Op.(type) {
			case *statepb.Command_Renew:
				for _, x := range op.Renew.Renewals {
					fmt.Fprintf(&r.out, " renew %d@%d", x.Session, x.Stamp)
				}
			case *statepb.Command_EndSession:
				fmt.Fprintf(&r.out, " end %d renewed=%d", op.EndSession.Session, op.EndSession.RenewedIndex)
			case *statepb.Command_AdvanceClock:
				fmt.Fprintf(&r.out, " advance %v by %v", time.Duration(op.AdvanceClock.From), time.Duration(op.AdvanceClock.By))
			case *statepb.Command_Barrier:
				r.out.WriteString(" barrier")
			}
		}
		for _, x := range ended {
			fmt.Fprintf(&r.out, " (%s after %v)", x.Host, x.TTL)
		}
		r.out.WriteByte('\n')

		r.inFlight = append(r.inFlight, cmds)
		if !r.isStalled {
			r.finishEntries(t, !r.lost)
		}
	}
	r.now = max(r.now, end)
}

func (r *script) finishEntries(t *testing.T, areCommitted bool) {
	for _, cmds := range r.inFlight {
		if areCommitted {
			r.apply(t, cmds...)
		}
		r.d.NoteResult(r.now, cmds, areCommitted)
	}
	r.inFlight = nil
}

func (r *script) apply(t *testing.T, cmds ...*statepb.Command) {
	if r.s.View().Index() == 0 {
		cmds = append(cmds, statetest.RaiseLevel(uint32(r.level)))
	}
	changes, err := r.s.Apply(r.s.View().Index()+1, state.EncodeEntry(cmds))
	if err != nil {
		t.Fatal(err)
	}
	r.d.HandleChanges(r.now, changes, r.s.View())
}

func (r *script) hold(t *testing.T, length time.Duration) {
	r.apply(t, &statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: "holder"}}})
	session, mode := r.s.View().Index(), uint32(queue.CR)
	r.apply(t,
		&statepb.Command{Session: session, Seq: 1, Op: &statepb.Command_Acquire{Acquire: &statepb.Acquire{
			Steps: []*statepb.Step{{Ino: state.Root, Want: mode}},
		}}},
		&statepb.Command{Session: session, Seq: 2, Op: &statepb.Command_Persist{Persist: &statepb.Persist{
			Ino: state.Root, Id: 1, Mode: mode, Terms: &statepb.Terms{Time: int64(length)},
		}}},
		&statepb.Command{Op: &statepb.Command_EndSession{EndSession: &statepb.EndSession{Session: session, Reason: statepb.EndReason_LEAVE}}})
}

func (r *script) line(t *testing.T, line string) {
	verb, args, _ := strings.Cut(line, " ")
	switch verb {
	case "":
	case "lead":
		r.d.StartLeading(r.now, r.s.View())
	case "follow":
		r.d.StopLeading()
	case "hand-over":
		fmt.Fprintf(&r.out, "%v\n", r.d.TakeRenewals())
	case "open":
		var host string
		var ttl float64
		if _, err := fmt.Sscan(args, &host, &ttl); err != nil {
			t.Fatal(err)
		}
		r.apply(t, &statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{
			Host: host, Nonce: 1, Ttl: int64(ttl * float64(time.Second)),
		}}})
	case "renew":
		var session uint64
		var stamp int64
		if _, err := fmt.Sscan(args, &session, &stamp); err != nil {
			t.Fatal(err)
		}
		r.d.Renew(r.now, session, stamp)
	case "hold":
		length, err := time.ParseDuration(args + "s")
		if err != nil {
			t.Fatal(err)
		}
		r.hold(t, length)
	case "put-off":
		r.d.HandleChanges(r.now, []state.Change{{Kind: state.SearchDeferred}}, r.s.View())
	case "lose", "find":
		r.lost = verb == "lose"
	case "stall":
		r.isStalled = true
	case "resume", "fail":
		r.isStalled = false
		r.finishEntries(t, verb == "resume")
	default:
		t.Fatalf("unknown script line %q", line)
	}
}
