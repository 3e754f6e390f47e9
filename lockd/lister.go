// The answer to one request for a listing.

package lockd

import (
	"cmp"

	"github.com/lockfs/lockfs/lockd/process"
)

// A Lister describes locks for one request. A look at a process takes some 10 µs, and one process may
// have all of the locks, so a Lister looks at each process once. Only one goroutine may use it.
type Lister struct {
	host     *Host
	look     func(tid uint32) process.Info
	comms    map[uint32]string
	cmdlines map[uint32]string
}

// NewLister returns a Lister that has looked at no process yet.
func (h *Host) NewLister() *Lister {
	return &Lister{host: h, look: h.newProcessLookup(), comms: make(map[uint32]string), cmdlines: make(map[uint32]string)}
}

// Locks returns the locks of a resource: those that this host holds, those that wait here in their
// order, those that other hosts hold or await, orphan locks, and the byte-range locks of all hosts.
func (ls *Lister) Locks(ino uint64) []LockInfo {
	h := ls.host
	h.lockUpdated()
	var infos []LockInfo
	base, place := h.bootWallTime(), 0
	for t := range h.table.LocksOf(ino) {
		info := h.lockInfo(t, base)
		if t.Waits() {
			place++
			info.Place = place
		}
		infos = append(infos, info)
	}
	h.unlock()
	ls.addProcesses(infos)
	infos = append(infos, h.remoteLocks(h.View().Reports(ino))...)
	return append(h.withPersistentLocks(infos, ino), h.rangeInfos(ino)...)
}

// addProcesses completes descriptions with what is to be known of the processes. The caller does not
// hold the mutex.
func (ls *Lister) addProcesses(infos []LockInfo) {
	for i := range infos {
		info := &infos[i]
		p := ls.look(info.PID)
		if p.Tgid == 0 {
			p = ls.look(info.Tgid) // the thread has ended
		}
		info.Tgid, info.Comm = p.Tgid, p.Comm
	}
}

// Blockers returns the processes that block a request, and those whose locks the requester has
// inherited. If a process has ended it is the thread. A LockInfo does not contain this, since for a
// crowd of requests it would take time in proportion to the square of their number.
func (ls *Lister) Blockers(info *LockInfo) (blockedBy, inherits []Party) {
	if info.findBlockers == nil {
		return nil, nil
	}
	blockedBy, inherits = info.findBlockers()
	cfg := &ls.host.cfg
	for i := range blockedBy {
		if by := &blockedBy[i]; by.Host == cfg.Name && info.lock != nil {
			by.Comm = cached(ls.comms, by.PID, func() string { return cfg.Processes.Comm(by.PID) })
		}
	}
	return blockedBy, inherits
}

// Cmdline returns the command line of the process that has a lock of this host, empty if it has ended.
// It parks: the kernel reads the command line from the memory of the process, which may be mapped from
// a file that this daemon serves.
func (ls *Lister) Cmdline(c *Call, info *LockInfo) string {
	if !info.Here || info.PID == 0 {
		return ""
	}
	c.ParkOnce()
	pid := cmp.Or(info.Tgid, info.PID)
	return cached(ls.cmdlines, pid, func() string { return ls.host.cfg.Processes.Cmdline(pid) })
}
