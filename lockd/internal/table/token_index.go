package table

import "github.com/lockfs/lockfs/lockd/queue"

// fewHolders is how many of a resource's holders HasLock scans linearly before it consults the
// tokenIndex.
const fewHolders = 64

// tokenIndex finds locks by token on resources with many holders. A lock is indexed only if it is
// granted while its resource has more than fewHolders holders, so ordinary locks cost nothing here.
// Every other lock stays among its resource's first fewHolders holders, which HasLock scans.
type tokenIndex map[tokenKey]map[*Lock]struct{}

type tokenKey struct {
	ino, token uint64
	mode       queue.Mode
}

func (l *Lock) tokenKey() tokenKey { return tokenKey{l.Ino, l.Token, l.Mode} }

// add indexes l if its resource has many holders. It must be called after every grant.
func (x tokenIndex) add(l *Lock) {
	if l.resource.q.HolderCount() <= fewHolders {
		return
	}
	key := l.tokenKey()
	if x[key] == nil {
		x[key] = make(map[*Lock]struct{})
	}
	x[key][l] = struct{}{}
}

// remove drops l from the index. It must be called before l's mode or token changes.
func (x tokenIndex) remove(l *Lock) {
	if len(x) == 0 {
		return
	}
	key := l.tokenKey()
	delete(x[key], l)
	if len(x[key]) == 0 {
		delete(x, key)
	}
}

// HasLock reports whether a lock with the given mode and token is held on ino. Only locks for which
// the callback returns true are considered.
func (t *Table) HasLock(ino uint64, mode queue.Mode, token uint64, passes func(*Lock) bool) bool {
	key, looks := tokenKey{ino, token, mode}, 0
	for l := range t.HeldLocks(ino) {
		if l.tokenKey() == key && passes(l) {
			return true
		}
		looks++
		if looks == fewHolders {
			break
		}
	}
	for l := range t.byToken[key] {
		if passes(l) {
			return true
		}
	}
	return false
}
