package guard

import (
	"time"

	"github.com/lockfs/lockfs/cmd/internal/fence/search"
	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/history"
)

// optOut is the part of each report that says how to avoid the termination.
const optOut = "to opt out, set user.lockfs.fence=none on the file, or pass --default-fence=false to the daemon"

// A victimList names the processes that a sweep terminates, before they get a signal: in the log
// and the history for people, and in the fence table for a guard that has to finish the sweep.
type victimList struct {
	guard   *defaultGuard
	grantOf map[int]*dueGrant // by PID, for the holders and for the processes that have been named
	isNamed map[int]bool
	records []*fencetable.Record[fencetable.Victim]
	written chan struct{} // closed when the history has all names; nil if there are none
}

func newVictimList(g *defaultGuard) *victimList {
	return &victimList{guard: g, grantOf: map[int]*dueGrant{}, isNamed: map[int]bool{}}
}

// addHolders says for which grant some processes, and their descendants, are terminated.
func (l *victimList) addHolders(grant *dueGrant, holders []search.HoldingProcess) {
	for _, holder := range holders {
		if l.grantOf[int(holder.PID)] == nil {
			l.grantOf[int(holder.PID)] = grant
		}
	}
}

// name names those processes that are new. Each process gets a line in the log and in the history.
// The history also gets one for each further lock of a holder.
func (l *victimList) name(processes []kill.ListedProcess, grants []*dueGrant) {
	now := boottime.Now()
	var lines []byte
	newcomers := map[int]kill.ListedProcess{}
	for _, p := range processes {
		if l.isNamed[p.PID] {
			continue
		}
		l.isNamed[p.PID] = true
		newcomers[p.PID] = p
		grant := l.findGrant(p, grants[0])
		l.record(p, grant, now)
		l.guard.log.Warn("terminated a process that would have kept working without its lock; "+optOut,
			"path", grant.targets.Path, "pid", p.PID, "comm", p.Name, "why", grant.Data.Cause.String())
		lines = append(lines, l.formatLine(p, grant)...)
	}
	for _, grant := range grants {
		first := int(grant.targets.Holders[0].PID)
		if p, isNew := newcomers[first]; isNew && l.grantOf[first] != grant {
			lines = append(lines, l.formatLine(p, grant)...)
		}
	}
	if len(lines) > 0 {
		l.appendToHistory(lines)
	}
}

// findGrant returns the grant of a process or of its parent. An orphan has neither, and gets the
// fallback.
func (l *victimList) findGrant(p kill.ListedProcess, fallback *dueGrant) *dueGrant {
	grant := l.grantOf[p.PID]
	if grant == nil {
		grant = l.grantOf[p.Parent]
	}
	if grant == nil {
		grant = fallback
	}
	l.grantOf[p.PID] = grant
	return grant
}

func (l *victimList) record(p kill.ListedProcess, grant *dueGrant, now time.Duration) {
	victim := fencetable.Victim{File: grant.Data.File, Process: fencetable.Process{PID: uint32(p.PID), SeenAt: now}}
	record, err := fencetable.Add(l.guard.table, fencetable.Copy[fencetable.Victim]{Data: victim})
	if err == nil { // otherwise only this guard knows of the process
		l.records = append(l.records, record)
	}
}

func (l *victimList) formatLine(p kill.ListedProcess, grant *dueGrant) []byte {
	if !grant.isCounted {
		grant.isCounted = true
		l.guard.table.Kills.Add(1)
	}
	h := HolderSpec{
		Host: l.guard.host, Path: grant.targets.Path, PID: uint32(p.PID), Comm: p.Name,
		Mode: grant.Data.Mode, Token: grant.Data.Token, Parent: grant.Data.Parent,
	}
	return formatKill(&h, grant.Data.Cause.String()+"; "+optOut)
}

func (l *victimList) appendToHistory(lines []byte) {
	written := make(chan struct{})
	l.written = written
	l.guard.disk.add(func() {
		defer close(written)
		if err := history.AppendToDir(".", lines); err != nil {
			l.guard.log.Warn("cannot write a kill to the history", "err", err)
		}
	})
}

// maxHistoryWait limits how long a slow disk delays the next holder.
const maxHistoryWait = 200 * time.Millisecond

// close removes the records. It waits for the history, where `lockfs revoke` then looks for the names.
func (l *victimList) close() {
	for _, record := range l.records {
		fencetable.Remove(l.guard.table, record)
	}
	if l.written == nil {
		return
	}
	select {
	case <-l.written:
	case <-time.After(maxHistoryWait):
	}
}
