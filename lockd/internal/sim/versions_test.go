package sim

import (
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// In half of the runs the cluster is new and has the newest format level. In the others it begins
// with the first level, and hosts begin with a program that reads no other: in a quarter of the
// runs all hosts, in the last quarter some of them. Each of these hosts gets the present program at
// a random time, or never. The leader raises the level at a random moment, once all hosts read the
// next one.

// startVersions decides on the format level.
func (s *sim) startVersions() {
	if s.seed%4 < 2 {
		s.raft.commitCommand(raiseCommand(state.NewestLevel))
		return
	}
	s.scheduleRaise()
}

// chooseProgram gives a new host the present program or an older one.
func (h *host) chooseProgram() {
	s := h.s
	h.reads = state.NewestLevel
	if s.seed%4 == 2 || s.seed%4 == 3 && s.versions.IntN(2) == 0 {
		h.reads = state.FirstLevel
		s.schedule(int64(s.versions.ExpFloat64()*float64(s.cfg.length))/4, h.upgrade)
	}
}

// upgrade restarts the host with the present program, unless the simulation drains.
func (h *host) upgrade() {
	if h.s.draining {
		return
	}
	h.s.Upgrades++
	h.s.tracef("%s: gets the present program", h.name)
	if h.up {
		h.crash()
	}
	h.reads = state.NewestLevel
}

func raiseCommand(level uint32) *statepb.Command {
	return &statepb.Command{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: level}}}
}

// scheduleRaise makes the leader raise the level at a random time, and tries again until it has the
// newest one.
func (s *sim) scheduleRaise() {
	s.schedule(int64(s.versions.ExpFloat64()*float64(200*ms)), func() {
		if s.raft.view.Level() == state.NewestLevel {
			return
		}
		s.raiseLevel()
		s.scheduleRaise()
	})
}

// raiseLevel raises the level if the leader reaches all hosts and their programs read the next one.
func (s *sim) raiseLevel() {
	next := s.raft.view.Level() + 1
	for _, h := range s.hosts {
		if !h.isReachable() || h.reads < next {
			return
		}
	}
	if leader := s.raft.leader; leader != nil {
		leader.appendEntry(state.EncodeEntry([]*statepb.Command{raiseCommand(next)}))
	}
}

// checkLevel checks that the host's program reads what the host has applied.
func (h *host) checkLevel() {
	if level := h.view.Level(); level > h.reads {
		h.s.failf("%s has applied format level %d, and its program reads level %d only", h.name, level, h.reads)
	}
}
