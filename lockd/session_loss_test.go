package lockd

import (
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// sessionRig runs a session without a Host.
type sessionRig struct {
	testCore
	t           *testing.T
	session     *session
	holdersDead chan struct{}
}

func withOpenSession(t *testing.T, test func(r *sessionRig)) {
	faketime.Test(t, func(t *testing.T) {
		r := &sessionRig{testCore: newTestCore(), t: t}
		p := r.newProposer()
		r.session = &session{
			core:     r.core,
			host:     r,
			table:    r.newTable(),
			proposer: p,
			notifier: &notifier{core: r.core, remote: p.remote},
			opened:   make(chan struct{}),
		}
		r.session.notifier.session = r.session
		opened := r.session.start()
		r.commit(r.takeProposed())
		<-opened
		test(r)
	})
}

func (r *sessionRig) loseLocks(string) <-chan struct{} {
	r.session.table.EndSession()
	return r.holdersDead
}

// takeProposed returns the commands with which the session opens and closes sessions.
func (r *sessionRig) takeProposed() []*statepb.Command {
	commands := r.session.proposer.control
	r.session.proposer.control = nil
	return commands
}

func (r *sessionRig) commit(commands []*statepb.Command) {
	for _, command := range commands {
		for _, c := range r.apply(r.t, command) {
			switch c.Kind {
			case state.SessionOpened:
				r.session.handleOpened(&c, r.View())
			case state.SessionEnded:
				r.session.handleEnded(&c)
			}
		}
	}
}

func (r *sessionRig) tickAfter(d time.Duration) {
	faketime.Sleep(d)
	r.session.tick(r.cfg.Now(), true)
}

func (r *sessionRig) mustHaveOnlySession(want uint64) {
	r.t.Helper()
	var got []uint64
	for s := range r.View().Sessions() {
		got = append(got, s.ID)
	}
	if !slices.Equal(got, []uint64{want}) {
		r.t.Fatalf("sessions in the state = %v, want only %d", got, want)
	}
}

func TestLostSessionStaysOpenUntilItsHoldersAreDead(t *testing.T) {
	withOpenSession(t, func(r *sessionRig) {
		lost := r.session.id()
		r.holdersDead = make(chan struct{})
		r.tickAfter(r.cfg.SessionTTL)
		r.tickAfter(time.Second)
		r.commit(r.takeProposed())
		r.mustHaveOnlySession(lost)
		if r.session.isUsable() {
			t.Error("the session is usable after its lease has expired")
		}

		close(r.holdersDead)
		r.tickAfter(time.Second)
		r.commit(r.takeProposed())
		if id := r.session.id(); id == 0 || id == lost {
			t.Fatalf("session after the holders have died = %d, want a new one", id)
		}
		r.mustHaveOnlySession(r.session.id())
	})
}

func TestLateRenewalDoesNotReviveTheSession(t *testing.T) {
	withOpenSession(t, func(r *sessionRig) {
		faketime.Sleep(r.cfg.SessionTTL / 2)
		sentAt := r.cfg.Now()
		faketime.Sleep(r.cfg.SessionTTL / 2)
		r.session.handleBatchRenewal(r.session.id(), sentAt)
		if id, end := r.session.loadID(), r.session.loadLeaseEnd(); id != 0 || end != 0 {
			t.Errorf("session = %d with a lease until %d, want none", id, end)
		}
	})
}

func TestSessionOfAnAbandonedAttemptIsClosed(t *testing.T) {
	withOpenSession(t, func(r *sessionRig) {
		r.session.lose("test")
		delayed := r.takeProposed()
		r.tickAfter(r.cfg.SessionTTL / 2)
		r.commit(r.takeProposed())
		current := r.session.id()

		r.commit(delayed)
		r.commit(r.takeProposed())
		r.mustHaveOnlySession(current)
	})
}
