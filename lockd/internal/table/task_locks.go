package table

import "github.com/lockfs/lockfs/lockd/queue"

// TaskLockCount returns how many of a process's locks below dir are held by one task. NL locks do
// not count, because they block no request for dir.
func (t *Table) TaskLockCount(own OwnLocks, task uint32, dir uint64) int {
	r := t.resources[dir]
	if r == nil {
		return 0
	}
	indexed := t.indexedIntents[r][indexTaskKey{own.Index, uint64(task)}]
	count := int(indexed[0] + indexed[1])
	for _, o := range own.Locks {
		isCounted := own.Index != nil && t.ProcessIndexOf(o) == own.Index
		if !isCounted && o.Task == task && o.Mode.Intent() != queue.None && o.resource.isBelow(r) {
			count++
		}
	}
	return count
}
