package sim

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// In runs with persistent locks, some of those locks get hold options. Each such lock becomes
// either a hold, or a keyed lock under which a simulated job runs.

// A job is a command under `lockfs run --max-outage`. It survives the loss of its lock and a crash
// of its daemon, and keeps running until its deadline.
type job struct {
	h         *host
	ino, key  uint64
	token     uint64
	maxOutage int64
	deadline  int64 // local time
	lock      *lock // its most recent descriptor
	life      int   // host.life when that descriptor was opened
	isStopped bool  // it has finished, or its lock was taken by force
	givesUp   bool  // it never reclaims the lock, as if it could not reach its daemon
}

func (j *job) isWorking() bool { return !j.isStopped && j.h.localTime() < j.deadline }

// setTerms gives a held lock random hold options, making it a hold or a keyed lock.
func (k *lock) setTerms() {
	h, s := k.proc.h, k.proc.h.s
	terms := &statepb.Terms{Time: 1 + s.randomTime(300*ms)}
	if s.chance(0.7) {
		terms.Key = uint64(len(s.jobs) + 1)
		k.job = &job{h: h, ino: k.Ino, key: terms.Key, token: k.Token, maxOutage: terms.Time, givesUp: s.chance(0.3)}
		s.jobs = append(s.jobs, k.job)
	}
	s.tracef("%s: %v gets the terms %v", h.name, k, terms)
	k.startWaiting(k.Mode)
	k.isPausable = false
	h.table.Persist(&k.Lock, terms)
}

// attachJob associates a newly granted lock with its job, a simulated `lockfs run --max-outage`.
// The job may have reclaimed the lock after an outage, so attachJob checks that the fencing token
// has not changed since the job started.
func (k *lock) attachJob() {
	j, h := k.job, k.proc.h
	if k.Token != j.token {
		h.s.failf("%v has the token %d, and its job began with %d", k, k.Token, j.token)
	}
	if j.lock != nil {
		h.s.Reclaimed++
	}
	j.lock, j.life = k, h.life
	h.extendDeadlines()
}

// extendDeadlines extends the deadline of each job that still holds its lock, based on the current
// lease.
func (h *host) extendDeadlines() {
	for _, j := range h.s.jobs {
		if j.h == h && j.life == h.life && !j.lock.ended && j.lock.IsHeld() {
			j.deadline = max(j.deadline, h.lease.End()+j.maxOutage)
		}
	}
}

// mayReclaim reports whether p should adopt a keyed orphan lock on behalf of the command that is
// still running under it. This simulates `lockfs run --max-outage` recovering from an outage. When
// mayReclaim returns false, it occasionally also proposes to revoke the lock, as an operator might.
func (p *proc) mayReclaim(orphan *state.PersistentLock) bool {
	s := p.h.s
	switch j := s.jobs[orphan.Key()-1]; {
	case j.h == p.h && j.isWorking() && !j.givesUp:
		return true
	case s.chance(0.002):
		j.isStopped = true
		op := &statepb.RevokeKey{Ino: orphan.Ino, Session: orphan.Session, Id: orphan.ID, Force: true}
		p.propose(&statepb.Command{Op: &statepb.Command_RevokeKey{RevokeKey: op}}, nil)
	case s.chance(0.1):
		p.propose(revokeCommand(orphan), nil)
	}
	return false
}

// stopJob stops the simulated `lockfs run --max-outage` command that holds k, if there is one. It
// is called before k is released.
func (k *lock) stopJob() {
	if k.job != nil {
		k.job.isStopped = true
	}
}

// checkTerms checks that an entry has not removed a hold or a keyed lock too early. A hold must
// last for its full duration. A keyed lock must last as long as its holder may keep running, unless
// it is revoked by force.
func (s *sim) checkTerms(before, after *state.View, changes []state.Change) {
	for _, j := range s.jobs {
		if j.isWorking() && after.FindKeyedLock(j.ino, j.key) == nil {
			s.failf("the lock with the key %d has ended, and its job works for another %v", j.key, time.Duration(j.deadline-j.h.localTime()))
		}
	}
	for _, c := range changes {
		if c.Kind != state.OrphanLockExpired {
			continue
		}
		s.TimedOut++
		for p := range before.OrphanLocks(c.Ino) {
			if !p.IsHold() || after.PersistentLock(p.PersistentKey) != nil {
				continue
			}
			// The random duration identifies the hold. The leader's clock may be 1% fast.
			if was := time.Duration(s.now - s.holdsLeft[p.Options.Duration]); was < p.Options.Duration*99/100 {
				s.failf("the hold %+v has expired after %v of %v", *p, was, p.Options.Duration)
			}
		}
	}
	for _, p := range orphanLocks(after) {
		if p.IsHold() && s.holdsLeft[p.Options.Duration] == 0 {
			s.holdsLeft[p.Options.Duration] = s.now
		}
	}
}
