// This file adds persistent and orphan locks to listings, from their records in the state.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// HoldOptionsOf returns the options of a hold or keyed lock, or nil for any other lock. It also
// returns the lock's expiry time, which is zero if it has none.
func (h *Host) HoldOptionsOf(l *LockInfo) (*state.HoldOptions, time.Time) {
	if l.record == nil {
		return nil, time.Time{}
	}
	return l.record.Options, h.View().ExpiryOf(l.record, h.wallTime())
}

// withPersistentLocks appends a resource's orphan locks to infos, along with any other persistent
// locks that are missing. A lock can be missing because its host has not reported it yet, or
// because it is about to become an orphan. Without this, it would briefly disappear from listings.
func (h *Host) withPersistentLocks(infos []LockInfo, ino uint64) []LockInfo {
	listed := make(map[holderKey]int) // a small map needs no allocation
	isFirst := true
	for p := range h.View().PersistentLocks(ino) {
		if isFirst {
			addHolderKeys(listed, infos)
			isFirst = false
		}
		i, hasProcess := listed[holderKey{host: p.Host, pid: p.PID}]
		_, hasToken := listed[holderKey{host: p.Host, token: p.Token, isToken: true}]
		isListed := hasProcess || hasToken
		switch {
		case p.IsOrphan() || !isListed:
			infos = append(infos, h.persistentInfo(p))
		case hasProcess && !infos[i].IsLocal && infos[i].Token == p.Token:
			infos[i].record = p
		}
	}
	return infos
}

// holderKey identifies the holder of a lock, by either its process or its token. It is used to
// match a persistent lock's record to a lock that is already in a listing.
type holderKey struct {
	host    string
	pid     uint32
	token   uint64
	isToken bool
}

// addHolderKeys adds two map entries for each held lock in infos, one keyed by its process and one
// by its token. Both map to the lock's position in the slice.
func addHolderKeys(keys map[holderKey]int, infos []LockInfo) {
	for i := range infos {
		if l := &infos[i]; l.Mode != queue.None {
			keys[holderKey{host: l.Host, pid: l.Tgid}], keys[holderKey{host: l.Host, token: l.Token, isToken: true}] = i, i
		}
	}
}
