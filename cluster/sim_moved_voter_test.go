package cluster

import (
	"context"
	"errors"
	"testing"
)

// migrate powers off a host and gives it a new machine UUID, a new address, or both.
func (h *simHost) migrate(changesMachine, changesAddress bool) {
	h.powerOff()
	if changesMachine {
		h.machine += ", moved"
	}
	if changesAddress {
		h.ip = h.sim.newAddress()
	}
}

// A voter and its clone are on opposite sides of a partition. The clone must not vote, or both
// sides would have a quorum. The simulation's safety checks fail if both sides commit.
func TestCloneCompletesNoSecondQuorum(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
		s.settle()
		h[1].powerOff()
		image, err := h[1].disk.leave(s.newDirectory())
		must(t, err)
		h[1].disk, err = h[1].disk.leave(s.newDirectory())
		must(t, err)
		image.segments = cloneSegments(image.segments)
		clone := &simHost{sim: s, name: "b", ip: s.newAddress(), disk: image, machine: "the clone's"}
		s.hosts = append(s.hosts, clone)
		s.split(h[:2], []*simHost{h[2], clone})
		h[1].start()
		clone.start()
		s.pause(movedCommitLimit)
		s.awaitCommit(commitLimit)
		if s.leaderAmong([]*simHost{h[2], clone}) != nil || !clone.node().IsMoveUnconfirmed() {
			s.fail("the clone votes")
		}
	})
}

func TestVotersMoveOneAtATimeWithoutConfirmation(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, hosts []*simHost) {
		for _, h := range hosts {
			h.migrate(true, true)
			h.start()
			s.awaitCommit(movedCommitLimit)
			s.awaitCatchUp(movedCommitLimit, hosts...)
		}
	})
}

func TestAllVotersMoveTogether(t *testing.T) {
	for name, c := range map[string]struct {
		hosts            int
		machine, address bool
		change           func(*simHost)
		waits            bool
	}{
		"new addresses":       {hosts: 3, address: true},
		"new UUIDs":           {hosts: 3, machine: true},
		"both":                {hosts: 3, machine: true, address: true, waits: true},
		"confirmed":           {hosts: 3, machine: true, address: true, change: func(h *simHost) { h.moved = h.machine }},
		"always confirmed":    {hosts: 3, machine: true, address: true, change: func(h *simHost) { h.moved = MovedAlways }},
		"confirmed elsewhere": {hosts: 3, machine: true, address: true, change: func(h *simHost) { h.moved = "another" }, waits: true},
		"unreadable UUID":     {hosts: 3, address: true, change: func(h *simHost) { h.machine = "" }},
		"two voters":          {hosts: 2, machine: true, address: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulateFault(t, c.hosts, nil, func(s *simulation, hosts []*simHost) {
				for _, h := range hosts {
					h.migrate(c.machine, c.address)
					if c.change != nil {
						c.change(h)
					}
				}
				for _, h := range hosts {
					h.start()
				}
				if !c.waits {
					s.awaitCommit(movedCommitLimit)
					return
				}
				s.pause(movedCommitLimit)
				if s.leader() != nil {
					s.fail("%s leads", s.leader())
				}
			})
		})
	}
}

func TestLastVoteNeverGoesToATransientHost(t *testing.T) {
	simulateFault(t, 1, nil, func(s *simulation, h []*simHost) {
		worker := s.startWorker("worker")
		s.within(commitLimit, "a session", worker.hasSession)
		if err := h[0].node().CheckLeave(); err == nil {
			s.fail("the last permanent host may leave")
		}
		if err := h[0].node().Leave(context.Background()); !errors.Is(err, errLastPermanentHost) {
			s.fail("Leave = %v, want %v", err, errLastPermanentHost)
		}
		if voters := h[0].node().roster.voters(); len(voters) != 1 {
			s.fail("the voters are %v, want only the first host", voters)
		}
	})
}
