package cluster

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

const absenceLimit = absenceFactor * goneAfter

// startWorker starts a new transient host.
func (s *simulation) startWorker(name string) *simHost {
	h := &simHost{sim: s, name: name, ip: s.newAddress(), disk: newSimDisk(s.newDirectory(), s.options.disk), vote: VoteNever, isTransient: true}
	must(s.t, os.Mkdir(h.disk.dir, 0o700))
	s.hosts = append(s.hosts, h)
	h.start()
	return h
}

func (h *simHost) hasSession() bool { return !h.isDown() && h.daemon.currentSession() != 0 }

func (h *simHost) isListed() bool {
	_, listed := h.sim.leader().node().replica.view().Host(string(h.id))
	return listed
}

// simulateWorkers runs a test on a cluster of three voters, to which the test can add disposable
// hosts with startWorker. The cluster's timeouts for absent hosts are a tenth of the defaults,
// because simulated minutes still cost real time.
func simulateWorkers(t *testing.T, test func(s *simulation, voters []*simHost, limit time.Duration)) {
	simulateFault(t, 3, func(o *simOptions) { o.goneAfter, o.spares = goneAfter/10, 1 }, func(s *simulation, h []*simHost) {
		test(s, h, absenceLimit/10)
	})
}

// Transient hosts must be removed after a long absence, and readmitted when they return. One of
// them is a spare, and is powered off. The other follows a relay, and is partitioned like a
// sleeping laptop.
func TestAbsentTransientHostsAreRemovedAndReturn(t *testing.T) {
	simulateWorkers(t, func(s *simulation, h []*simHost, limit time.Duration) {
		spare := s.startWorker("spare")
		s.within(commitLimit, "a session", spare.hasSession)
		laptop, permanent := s.startWorker("laptop"), s.addHost()
		s.within(commitLimit, "the sessions", func() bool { return laptop.hasSession() && permanent.hasSession() })

		daemon := laptop.daemon
		spare.powerOff()
		permanent.powerOff()
		s.split([]*simHost{laptop}, s.hosts)
		s.pause(limit)
		if !spare.isListed() || !laptop.isListed() {
			s.fail("a host was removed early")
		}

		s.within(commitLimit, "the removals", func() bool { return !spare.isListed() && !laptop.isListed() })
		s.pause(limit / 2)
		if _, isConfigured := h[0].node().roster.configuredServer(spare.id); isConfigured || !permanent.isListed() {
			s.fail("the spare has stayed, or the permanent host was removed")
		}

		s.network.Heal()
		spare.start()
		s.within(commitLimit, "their return", func() bool { return spare.hasSession() && laptop.hasSession() })
		s.pause(commitLimit)
		if !spare.isListed() || !laptop.isListed() || !spare.hasSession() || laptop.daemon != daemon || !laptop.hasSession() {
			s.fail("a host has not stayed")
		}
	})
}

// A transient host that an operator removed must not be readmitted, even after the voters have
// restarted from a later snapshot and no longer have the log entry that removed it.
func TestTransientHostThatAnOperatorRemovedStaysOut(t *testing.T) {
	simulateWorkers(t, func(s *simulation, h []*simHost, _ time.Duration) {
		worker := s.startWorker("worker")
		s.within(commitLimit, "a session", worker.hasSession)
		worker.powerOff()
		removal := make(chan error, 1)
		s.goroutines.Go(func() { removal <- h[0].node().RemoveHost(s.t.Context(), "worker", true) })
		s.within(commitLimit, "the removal", func() bool { return len(removal) > 0 })
		must(t, <-removal)
		s.pause(2 * s.options.ttl)

		for _, voter := range h {
			must(t, voter.node().Snapshot())
			voter.kill()
			voter.start()
			s.awaitCatchUp(commitLimit, voter)
		}

		worker.start()
		s.within(commitLimit, "its end", worker.isDown)
		if _, err := Open(worker.daemon.config); !errors.Is(err, ErrRemoved) {
			t.Errorf("Open of the removed host = %v, want ErrRemoved", err)
		}
	})
}

func TestNewHostTakesTheNameOfATransientHost(t *testing.T) {
	simulateWorkers(t, func(s *simulation, h []*simHost, _ time.Duration) {
		old := s.startWorker("worker")
		s.within(commitLimit, "a session", old.hasSession)
		next := s.startWorker("worker")
		s.pause(commitLimit)
		if !old.hasSession() || !strings.Contains(next.node().Refusal(), "taken by a transient host") {
			s.fail("the name of a running host is not refused: %q", next.node().Refusal())
		}

		session := old.daemon.currentSession()
		old.powerOff()
		s.within(commitLimit, "the new host's session", func() bool {
			if _, lasts := h[0].node().replica.view().Session(session); lasts && next.isListed() {
				s.fail("the new host is a member beside the session of the old one")
			}
			return next.hasSession()
		})

		old.start()
		s.pause(commitLimit)
		if old.isListed() || old.isDown() || !next.hasSession() {
			s.fail("the old host does not wait for its name")
		}
	})
}

func TestTransientHostsThatStartUnderOneNameDoNotRemoveEachOther(t *testing.T) {
	// A simulated daemon opens its session after a tenth of the TTL, so a long TTL extends the time
	// during which an admitted host has no session.
	simulateFault(t, 3, func(o *simOptions) { o.ttl = 10 * state.DefaultTTL }, func(s *simulation, _ []*simHost) {
		one, other := s.startWorker("worker"), s.startWorker("worker")
		s.within(commitLimit, "an admission", func() bool { return one.isListed() || other.isListed() })
		if other.isListed() {
			one = other
		}
		s.within(commitLimit, "a session", func() bool {
			if !one.isListed() {
				s.fail("the first host was removed")
			}
			return one.hasSession()
		})
	})
}
