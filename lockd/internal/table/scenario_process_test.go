package table_test

import (
	"fmt"
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file runs the programs of a scenario.

type phase uint8

const (
	pausing phase = iota
	requesting
	holding
	converting
	converted
	finished
)

type proc struct {
	*host
	number              int
	isTask              bool
	uses                []use
	phase               phase
	due                 int64
	locks               []*lock
	wait                *lock
	processAwaitedUntil int64
	awaitedUntil        int64 // see noteExcuses
}

type lock struct {
	table.Lock
	proc           *proc
	node           int
	wanted         queue.Mode
	since          int64
	passableUntil  int64            // see noteExcuses
	sharesIntentAt [len(paths)]bool // see noteSharedIntents
	mayPass        []*lock          // see noteHoldersAtDirectories and the two functions after it
	seq            uint64
	waitID, heldID uint64
	isWaitReported bool
	isHeldReported bool
	place          place
	earlier        []*lock // the requests that all hosts listed when this one was made
	flags          queue.Flags
	isByWorker     bool
}

type place struct {
	at    uint64
	first bool
	rank  int64
}

func (k *lock) String() string {
	return fmt.Sprintf("p%d@h%d %v %s", k.proc.number, k.proc.id, k.wanted, paths[k.node])
}

// step performs the next action of the process. For a waiting one, that is to give up.
func (p *proc) step() {
	p.table.SetTime(p.now)
	p.noteActivity()
	u := &p.uses[0]
	switch {
	case p.phase == pausing:
		k := &lock{proc: p, node: u.node, flags: u.flags, isByWorker: u.isByWorker}
		if p.isTask {
			k.flags |= queue.NoDlckWt
		}
		k.reset()
		p.phase = requesting
		k.request(u.mode, u.limit)
	case p.wait != nil:
		k := p.wait
		p.table.Cancel(&k.Lock)
		k.failed()
	case p.phase == holding && u.then != queue.None:
		k := p.locks[len(p.locks)-1]
		p.phase = converting
		k.flags &= queue.NoDlckWt
		k.request(u.then, 3000*ms) // conversions can deadlock
	default:
		p.releaseAll()
	}
	k := p.wait
	p.flush()
	if k != nil {
		k.seq = p.seq
	}
}

func (k *lock) request(mode queue.Mode, limit int64) {
	p := k.proc
	p.lastID += 2
	k.wanted, k.since, k.waitID, k.earlier = mode, p.now, p.lastID, nil
	for _, o := range p.waiting {
		if !o.isTryLock() && o.isListedEverywhere() {
			k.earlier = append(k.earlier, o)
		}
	}
	p.wait, p.due = k, never
	if limit > 0 {
		p.due = p.now + limit
	}
	p.waiting = append(p.waiting, k)
	if p.trace != nil {
		p.tracef("%v: requested (id %d)", k, k.waitID)
	}

	flags := k.flags
	switch {
	case k.IsHeld() && p.table.TryConvert(&k.Lock, mode, flags), !k.IsHeld() && p.table.TryRequest(&k.Lock, mode, flags):
		k.granted()
	case k.IsHeld():
		p.table.Convert(&k.Lock, mode, flags, k.ownLocks())
	default:
		p.table.Request(&k.Lock, mode, flags, k.ownLocks())
	}
}

func (k *lock) isTryLock() bool { return k.flags&queue.NoQueue != 0 }

// reset prepares k for a table that does not know it yet.
func (k *lock) reset() {
	k.Lock = table.Lock{Ino: inoOf(k.node), PID: k.proc.pid(), User: k}
	if k.proc.isTask {
		k.Task = uint32(k.proc.number + 1)
		if k.isByWorker {
			k.Task += uint32(len(k.proc.procs))
		}
	}
}

func (p *proc) pid() uint32 {
	const firstServer = 1000
	if p.isTask {
		return firstServer + uint32(p.id)
	}
	return uint32(p.number + 1)
}

func (k *lock) isListedEverywhere() bool {
	key := state.ReportKey{Ino: k.Ino, Session: k.proc.session, ID: k.waitID}
	return k.isWaitReported && !slices.ContainsFunc(k.proc.hosts, func(h *host) bool { return h.View().Report(key) == nil })
}

// ownLocks finds the locks and requests of k's process, which include those of its other tasks.
func (k *lock) ownLocks() table.OwnLocks {
	if len(k.proc.locks) == 0 && !k.proc.isTask {
		return table.OwnLocks{}
	}
	t := k.proc.table
	isStranger := func(l *table.Lock) bool {
		waitsForSameResource := l.Ino == k.Ino && l.WaitsAt() == k.Ino && !l.IsHeld()
		return l.PID != k.PID || waitsForSameResource || t.AreConflictingTasks(&k.Lock, k.wanted, l)
	}
	return table.OwnLocks{Locks: slices.DeleteFunc(t.PotentialConflicts(&k.Lock, k.wanted, t.AllLocks()), isStranger)}
}

func (k *lock) endWait(how string) {
	p := k.proc
	if p.trace != nil {
		p.tracef("%v: %s", k, how)
	}
	p.noteActivity()
	p.wait = nil
	p.waiting = slices.DeleteFunc(p.waiting, func(o *lock) bool { return o == k })
	if k.isWaitReported {
		k.isWaitReported, p.hasEndedWaits = false, true
		p.gone = append(p.gone, &statepb.ReportKey{Ino: k.Ino, Id: k.waitID})
	}
}

func (k *lock) withdrawHeld() {
	if k.isHeldReported {
		k.isHeldReported = false
		k.proc.gone = append(k.proc.gone, &statepb.ReportKey{Ino: k.Ino, Id: k.heldID})
	}
}

func (k *lock) granted() {
	p := k.proc
	k.endWait("GRANTED")
	p.grants++
	p.checkGrant(k)
	k.withdrawHeld()
	k.since, k.heldID = p.now, k.waitID+1
	u := &p.uses[0]
	if p.phase == converting {
		p.phase, p.due = converted, p.now+u.hold/2
		return
	}
	p.locks, p.held = append(p.locks, k), append(p.held, k)
	p.phase, p.due = holding, p.now+u.hold
	if u.keeps && len(p.uses) > 1 {
		p.nextUse()
	} else if u.then != queue.None {
		p.due -= u.hold / 2
	}
}

func (k *lock) failed() {
	k.endWait("failed")
	k.proc.checkRefusal(k)
	k.proc.phase, k.proc.due = converted, k.proc.now
}

func (p *proc) releaseAll() {
	for _, k := range slices.Backward(p.locks) {
		if p.trace != nil {
			p.tracef("%v: released", k)
		}
		k.withdrawHeld()
		p.held = slices.DeleteFunc(p.held, func(o *lock) bool { return o == k })
		p.table.Release(&k.Lock)
	}
	p.locks = nil
	p.nextUse()
}

func (p *proc) nextUse() {
	p.phase, p.due = finished, never
	if p.uses = p.uses[1:]; len(p.uses) > 0 {
		p.phase, p.due = pausing, p.now+p.uses[0].pause
	}
}
