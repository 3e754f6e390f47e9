package table

import "github.com/lockfs/lockfs/lockd/queue"

// usage says how much the processes of this host have used a resource since another host had it. It
// decides how long the host lock stays cached:
//
//	usage                           the idle host lock is released
//	once, and a value was written   at once: the next process that wants it is likely on
//	                                another host
//	less than oftenUsed times       after Config.ShortIdleTimeout
//	more                            after Config.IdleTimeout
//
// The resource stays in the idle list without a host lock until Config.IdleTimeout, so its usage
// also grows by uses that are seconds apart.
type usage uint8

const (
	// uses are counted up to this number; a script that reads and then writes makes two
	oftenUsed usage = 3
	useCount  usage = 3 // the bits of that count
	written   usage = 4 // the bit that says that a process has committed a value under its lock
)

// countUse counts the release of a lock or intent.
func (u *usage) countUse() {
	if !u.isOften() {
		*u++
	}
}

func (u usage) isOften() bool       { return u&useCount == oftenUsed }
func (u usage) isWrittenOnce() bool { return u == written|1 }

// applyOwnCommit records that this host has committed the value of a node.
func (t *Table) applyOwnCommit(ino uint64) {
	if r := t.resources[ino]; r != nil && r.q.GroupMode().Writes() {
		r.usage |= written
	}
}

// applyGrantElsewhere records that another host was granted a node. If this host keeps its own lock
// meanwhile, the usage is kept too.
func (t *Table) applyGrantElsewhere(ino uint64) {
	r := t.resources[ino]
	if r == nil {
		return
	}
	r.recall.usedElsewhere = true
	if r.host.mode == queue.None {
		r.usage = 0
	}
}
