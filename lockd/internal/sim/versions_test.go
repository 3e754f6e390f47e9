package sim

import (
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Half of the runs start at the newest format level. The rest start at the last release's level,
// with hosts on a version that supports only that level. In half of those runs all hosts are old,
// and in the others only some are. Each old host is upgraded at a random time, or never. If there is
// a newer level, the leader raises it at a random moment, once all hosts support it.

func (s *sim) hasOldVersions() bool { return s.seed%4 >= 2 && !s.cfg.isOrderly }

// startVersions either starts the cluster at the newest format level, or schedules the level to be
// raised gradually during the run.
func (s *sim) startVersions() {
	if !s.hasOldVersions() {
		s.raft.commitCommand(raiseCommand(state.NewestLevel))
		return
	}
	s.raft.commitCommand(raiseCommand(state.OldestServedLevel))
	s.scheduleRaise()
}

// chooseProgram decides whether a new host runs the current version or an old one.
func (h *host) chooseProgram() {
	s := h.s
	h.reads = state.NewestLevel
	if s.cfg.isOrderly {
		return
	}
	if s.seed%4 == 2 || (s.seed%4 == 3 && s.versions.IntN(2) == 0) {
		h.reads = state.OldestServedLevel
		s.schedule(int64(s.versions.ExpFloat64()*float64(s.cfg.length))/4, h.upgrade)
	}
}

// upgrade restarts the host with the current version. It does nothing in the final phase of a run,
// when no more faults are injected.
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

// scheduleRaise makes the leader try to raise the format level at random times, until the cluster
// is at the newest level.
func (s *sim) scheduleRaise() {
	s.schedule(int64(s.versions.ExpFloat64()*float64(200*ms)), func() {
		if s.raft.view.Level() == state.NewestLevel {
			return
		}
		s.raiseLevel()
		s.scheduleRaise()
	})
}

// raiseLevel raises the format level by one, if all hosts are reachable and support the next level.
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

// checkLevel checks that the host has not applied a format level that its version does not support.
func (h *host) checkLevel() {
	if level := h.view.Level(); level > h.reads {
		h.s.failf("%s has applied format level %d, and its program reads level %d only", h.name, level, h.reads)
	}
}
