package sim

import (
	"time"

	"github.com/lockfs/lockfs/cluster/relay"
)

// scheduleFaults injects faults into the host at random times, until the simulation enters its
// final, fault-free phase (see startDraining).
func (h *host) scheduleFaults() {
	s, c := h.s, &h.s.cfg
	rate := c.crash + c.cut + c.pause + c.holdLog + c.takeOver + c.slow
	if rate == 0 {
		return
	}
	s.schedule(s.randomTime(int64(float64(second)/rate)), func() {
		if s.draining {
			return
		}
		if h.up && s.now >= h.pausedUntil {
			h.causeFault(s.rng.Float64() * rate)
		}
		h.scheduleFaults()
	})
}

func (h *host) causeFault(x float64) {
	c := &h.s.cfg
	for _, t := range []struct {
		rate float64
		do   func()
	}{{c.crash, h.crash}, {c.cut, h.cutNetwork}, {c.pause, h.pause}, {c.holdLog, h.holdLog}, {c.takeOver, h.beginTakeOver}, {c.slow, h.slowDown}} {
		if x -= t.rate; x < 0 {
			t.do()
			return
		}
	}
}

// cutNetwork partitions the host from all others for a random time.
func (h *host) cutNetwork() {
	s := h.s
	s.Partitions++
	h.cutUntil = max(h.cutUntil, s.now+s.randomTime(h.ttl*3/2))
	s.tracef("%s: cut off for %v", h.name, time.Duration(h.cutUntil-s.now))
}

// holdLog keeps the host from applying entries for a random time. The host can still send messages.
// If the fault lasts longer than the TTL, holdLog checks that the host's lease has expired.
func (h *host) holdLog() {
	s := h.s
	s.LogsHeld++
	h.logHeldUntil = max(h.logHeldUntil, s.now+s.randomTime(h.ttl*3/2))
	s.tracef("%s: hears nothing of the log for %v", h.name, time.Duration(h.logHeldUntil-s.now))

	session, until := h.session, h.logHeldUntil
	if session == 0 || until-s.now < h.ttl*102/100 {
		return
	}
	h.schedule(h.ttl*102/100, func() {
		if h.logHeldUntil < until {
			return // the fault was healed early
		}
		if h.tickIfDue(); h.session == session {
			s.failf("%s: session %d goes on, and the host has applied no renewal for %v", h.name, session, time.Duration(h.ttl))
		}
		s.LeasesLost++
	})
}

// pause stops the daemon as SIGSTOP does, or suspends the whole machine including its monotonic
// clock. The events that it misses run afterward, possibly reordered.
func (h *host) pause() {
	s := h.s
	d := s.randomTime(h.ttl * 3 / 2)
	s.Pauses++
	if s.raft.leader == h {
		s.LeaderPauses++
	}

	suspended := s.chance(0.3)
	from := h.localTime()
	h.pausedUntil = s.now + d
	h.unawareUntil = h.pausedUntil + s.randomTime(30*ms) // until it learns whether it still leads
	s.tracef("%s: stopped for %v", h.name, time.Duration(d))

	life := h.life
	s.schedule(d, func() {
		if h.life != life {
			return
		}
		if suspended {
			h.slept += h.localTime() - from
		}
		s.tracef("%s: goes on", h.name)
		h.resume()
	})
}

// resume ends a pause and runs the events that were deferred during it.
func (h *host) resume() {
	s := h.s
	h.pausedUntil = min(h.pausedUntil, s.now)
	list := h.deferred
	h.deferred = nil
	if s.chance(0.5) {
		s.rng.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	}
	for i, do := range list {
		s.schedule(int64(i+1)*2_000, do)
	}
}

// heal clears all faults that were injected into the host.
func (h *host) heal() {
	s := h.s
	h.cutUntil, h.logHeldUntil, h.unawareUntil = min(h.cutUntil, s.now), min(h.logHeldUntil, s.now), min(h.unawareUntil, s.now)
	h.slowUntil = 0
	if h.pausedUntil > s.now {
		h.resume()
	}
	h.catchUpScheduled = false // it may be scheduled for the end of a fault that has just ended
	h.catchUpSoon()
}

// crash kills the daemon and all processes of the host. After a while, the host restarts from its
// disk.
func (h *host) crash() {
	s := h.s
	s.Crashes++
	s.tracef("%s: crash", h.name)
	if s.raft.leader == h {
		s.raft.deposeLeader()
	}
	h.stepDown()

	h.life++
	h.up, h.catchUpScheduled, h.isHandingOver = false, false, false
	h.deferred = nil
	h.pausedUntil, h.unawareUntil = min(h.pausedUntil, s.now), min(h.unawareUntil, s.now)
	if h.session != 0 {
		h.formerSession = h.session
	}
	h.table, h.procs = nil, nil
	h.link, h.progress = nil, relay.Progress{}

	if s.chance(s.cfg.memory) { // its log was in memory, so it starts from its last snapshot
		s.Forgotten++
		h.state = s.rereadSnapshot(h.lastSnapshot)
	}
	s.schedule(min(s.randomTime(2*second), 5*second), h.start)
}

// scheduleDepositions deposes the leader at random times, even if it is healthy.
func (s *sim) scheduleDepositions() {
	if s.cfg.depose == 0 {
		return
	}
	s.schedule(s.randomTime(int64(float64(second)/s.cfg.depose)), func() {
		if s.draining {
			return
		}
		s.raft.deposeLeader()
		s.scheduleDepositions()
	})
}

// schedule runs a callback after a delay of d, unless the daemon has restarted by then. If the host
// is paused, the call is postponed until it resumes.
func (h *host) schedule(d int64, do func()) {
	life := h.life
	h.s.schedule(d, func() { h.runInLife(life, do) })
}

func (h *host) runInLife(life int, do func()) {
	switch {
	case h.life != life:
	case h.s.now < h.pausedUntil:
		h.deferred = append(h.deferred, func() { h.runInLife(life, do) })
	default:
		do()
	}
}

// send sends a message to the host that is believed to be the leader. If this host uses a relay,
// the message travels up the chain of relays, and the last relay chooses the destination.
func (h *host) send(deliver func(to *host)) {
	if h.isRelayed() {
		h.sendTo(h.upstream(), func(to *host) { to.send(deliver) })
	} else {
		h.sendTo(h.upstream(), deliver)
	}
}

// sendTo sends a message to another host, or nowhere if to is nil. The message may be lost, delayed
// or duplicated.
func (h *host) sendTo(to *host, deliver func(to *host)) {
	s := h.s
	if to == nil || !to.up || h.cutUntil > s.now {
		return
	}
	if to == h {
		h.schedule(20_000, func() { deliver(h) })
		return
	}
	if !s.draining && s.chance(s.cfg.loss) {
		return
	}

	life := to.life
	arrive := func() {
		if to.cutUntil <= s.now {
			to.runInLife(life, func() { deliver(to) })
		}
	}

	d := h.messageTime()
	if !s.draining && s.chance(s.cfg.delay) {
		d += s.randomTime(300 * ms)
	}
	s.schedule(d, arrive)
	if !s.draining && s.chance(s.cfg.duplicate) {
		s.schedule(d+s.randomTime(20*ms), arrive)
	}
}
