package table

import "github.com/lockfs/lockfs/lockd/queue"

// fewHolders is the number of holders of a resource that a search by token looks at one by one.
const fewHolders = 64

// tokenIndex has the locks that were granted while their resource had more than fewHolders. Every
// other lock is among the first fewHolders of its queue, so an ordinary lock costs nothing here.
type tokenIndex map[tokenKey]map[*Lock]struct{}

type tokenKey struct {
	ino, token uint64
	mode       queue.Mode
}

func (l *Lock) tokenKey() tokenKey { return tokenKey{l.Ino, l.Token, l.Mode} }

// add follows each grant.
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

// remove precedes each change of the mode or the token.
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

// HasLock reports whether a lock of a resource is held with a mode and a token, and passes a test.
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
