package victims

import (
	"errors"
	"maps"
	"slices"
)

// This file states the rules of the default fence.

// isListening reports whether a poll, epoll or select step says that its process listens.
func isListening(s step) bool {
	if s.call == "select" {
		return s.args[1] == "except"
	}
	return s.has("pri")
}

// processSet is a set of processes, by name.
type processSet map[string]bool

func (s processSet) sorted() []string { return slices.Sorted(maps.Keys(s)) }

// verdict applies the rules to a model.
type verdict struct {
	*model
	dead          processSet // processes to treat as if they had exited
	usesLastGrant bool       // "since the grant" refers to the latest conversion
}

// claim is a lock that somebody has asked for, and for which nobody listens.
type claim struct {
	holders []*process
	grant   grant
}

func (v verdict) isAlive(p *process) bool { return !p.hasExited && !v.dead[p.name] }

func (v verdict) processesWith(f *openFile) []*process {
	return slices.DeleteFunc(slices.Clone(v.processes), func(p *process) bool {
		return !v.isAlive(p) || !p.has(f)
	})
}

// isRequest reports whether somebody has asked for the whole-file lock of an open file.
func (v verdict) isRequest(f *openFile) bool {
	switch {
	case !f.isLocked() || f.mode == "cr":
		return false
	case f.isFlocked || f.isAlias:
		return true
	case f.fcntlUse != fcntlUnused:
		return f.fcntlUse == fcntlExclusive
	}
	return !v.isOutput(f)
}

// isOutput reports whether a plain open for writing, which nobody has locked, is only output.
func (v verdict) isOutput(f *openFile) bool {
	if f.appends || f.isNew {
		return true
	}
	if f.isReadable {
		return false
	}
	return v.isStandardOutput(f) || (f.isWritten && !v.isCopied(f))
}

func (v verdict) isStandardOutput(f *openFile) bool {
	return slices.ContainsFunc(v.processesWith(f), func(p *process) bool {
		return p.descriptors[1].openFile == f || p.descriptors[standardError].openFile == f
	})
}

// isCopied reports whether the opener has closed one descriptor of the file and still has another.
func (v verdict) isCopied(f *openFile) bool {
	return f.isClosedByOpener && v.isAlive(f.opener) && f.opener.has(f)
}

func (v verdict) hasListener(f *openFile) bool { return slices.ContainsFunc(f.listeners, v.isAlive) }

func (v verdict) findClaims(files []string) []claim {
	var claims []claim
	for _, f := range v.openFiles {
		if slices.Contains(files, f.file.name) && v.isRequest(f) && !v.hasListener(f) {
			claims = append(claims, claim{v.processesWith(f), f.grant})
		}
	}
	isClaimed := func(lock byteLock) bool { return lock.isExclusive && !v.hasListener(lock.source) }
	for _, name := range files {
		if v.files[name] == nil {
			continue
		}
		for _, holder := range v.files[name].ranges {
			switch {
			case !slices.ContainsFunc(holder.bytes[:], isClaimed):
			case holder.owner.openFile != nil:
				claims = append(claims, claim{v.processesWith(holder.owner.openFile), holder.grant})
			case v.isAlive(holder.owner.process):
				claims = append(claims, claim{[]*process{holder.owner.process}, holder.grant})
			}
		}
	}
	return claims
}

// victimsOf returns the holders, the children that they have started since the grant, and all
// descendants of those children.
func (v verdict) victimsOf(claims ...claim) processSet {
	victims := processSet{}
	for _, c := range claims {
		grantedAt := c.grant.first
		if v.usesLastGrant {
			grantedAt = c.grant.last
		}
		for _, holder := range c.holders {
			v.addFamily(victims, holder, grantedAt)
		}
	}
	return victims
}

// addFamily adds a process, its children that started after the given time, and their descendants.
func (v verdict) addFamily(victims processSet, p *process, since int) {
	victims[p.name] = true
	for _, child := range v.processes {
		if child.parent == p && v.isAlive(child) && child.startedAt > since {
			v.addFamily(victims, child, since)
		}
	}
}

func (v verdict) findVictims(files ...string) processSet {
	return v.victimsOf(v.findClaims(files)...)
}

// The rules leave these outcomes open, so the generator discards such programs.
var (
	errWhichGrant   = errors.New("a child without the descriptor started between a grant and a conversion")
	errSavedOutput  = errors.New("the opener has moved its standard output to another descriptor")
	errOpenedTwice  = errors.New("a process has passed on its own open of a file, and kept an inherited one")
	errChainedDeath = errors.New("the outcome depends on which victim dies first")
	errWaiterDies   = errors.New("a victim is waiting, and could be granted the lock before it dies")
)

// checkIsDecided returns an error unless the rules determine the victims of the loss.
func (m *model) checkIsDecided(l loss) error {
	v := verdict{model: m}
	victims := v.findVictims(l.files...)
	if m.waiter != nil && victims[m.waiter.process.name] {
		return errWaiterDies
	}
	for _, name := range l.files {
		if !maps.Equal(v.findVictims(name), verdict{model: m, usesLastGrant: true}.findVictims(name)) {
			return errWhichGrant
		}
	}

	// A shell that saves its standard output makes no copy, but `exec 9>&1 >/dev/null` makes the same
	// calls.
	for _, f := range m.openFiles {
		isPlainOutput := !f.isAlias && !f.isFlocked && !f.isReadable && f.fcntlUse == fcntlUnused
		if isPlainOutput && f.wasRedirection && f.isWritten && v.isRequest(f) {
			return errSavedOutput
		}
		if f.isConfusableWithInherited() {
			return errOpenedTwice
		}
	}

	// A victim's death can end its listening for another lock. And if locks are lost one by one, the
	// victims of one can release the next, or orphan their children.
	firstDeaths := []processSet{victims}
	if !l.isAtomic {
		for _, c := range v.findClaims(l.files) {
			firstDeaths = append(firstDeaths, v.victimsOf(c))
		}
	}
	for _, dead := range firstDeaths {
		all := verdict{model: m, dead: dead}.findVictims(l.files...)
		maps.Copy(all, dead)
		if !maps.Equal(all, victims) {
			return errChainedDeath
		}
	}
	return nil
}

// hasLock reports whether the file has a lock other than NL, or a byte range.
func (m *model) hasLock(name string) bool {
	target := m.files[name]
	isLocked := func(f *openFile) bool { return f.file == target && f.isLocked() }
	return target != nil && (len(target.ranges) > 0 || slices.ContainsFunc(m.openFiles, isLocked))
}

// isConfusableWithInherited reports whether f's opener has closed it, but has inherited another open of
// the same file. Linux does not show which of the two is left, and the manual says so.
func (f *openFile) isConfusableWithInherited() bool {
	hasInherited := false
	for _, d := range f.opener.descriptors {
		isAlike := d.file == f.file && d.isReadable == f.isReadable && d.isWritable == f.isWritable
		hasInherited = hasInherited || (isAlike && d.opener != f.opener)
	}
	return hasInherited && f.isClosedByOpener
}
