package kill

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// A Tree is some processes with all their descendants. It remembers the processes that it has seen
// until Close, so they stay members when their parents end. One goroutine at a time may use it.
type Tree struct {
	// Roots are members. They stay the caller's to close. The calling process is never signalled:
	// as a root it stands for its descendants.
	Roots []*Process
	// Parents are no members, but their descendants are. One that descends from another comes
	// first.
	Parents []*Process
	// Cgroups are directories of cgroups. Their processes and those of the cgroups below are
	// members.
	Cgroups []string
	// Spared are PIDs that are left alone, with their descendants. PID 1 always is.
	Spared []int
	// SparesWatchers treats each process that has called DeclareWatcher as one of Parents.
	SparesWatchers bool

	seen map[int]*Process
}

// A Survivor is a member that is not dead.
type Survivor struct {
	PID       int
	Name      string // any bytes
	IsRefused bool   // the caller may not signal it
}

func (s Survivor) String() string { return fmt.Sprintf("%d (%s)", s.PID, s.Name) }

// spareDescriptors is how many descriptors a Tree leaves free when it remembers processes.
const spareDescriptors = 256

// Close forgets the processes that the tree has seen.
func (t *Tree) Close() {
	for _, p := range t.seen {
		p.Close()
	}
	t.seen = nil
}

// Members returns the PIDs of the members, with those of Parents, and remembers the members.
func (t *Tree) Members() []int { return slices.Collect(maps.Keys(t.walk(nil, nil))) }

// Signal sends a signal to each member once, parents first.
func (t *Tree) Signal(sig unix.Signal) {
	// first, since a parent that dies of the signal hides its children
	t.walk(nil, nil)
	t.walk(func(p *Process) { _ = p.signal(sig) }, nil) // Survivors tells of refusals
}

// SignalOwnGroup is Signal for the members that are in the process group of the caller.
func (t *Tree) SignalOwnGroup(sig unix.Signal) {
	groupIn := func(status fields) string { return strings.Split(status.text("NSpgid"), "\t")[0] }
	own := groupIn(readFields(unix.AT_FDCWD, "/proc/self/status"))
	t.walk(nil, nil)
	t.walk(func(p *Process) {
		if groupIn(p.status()) == own {
			_ = p.signal(sig) // as kill(2) does for a group
		}
	}, nil)
}

// HasHandler reports whether a living member in one of some process groups catches a signal.
func (t *Tree) HasHandler(sig unix.Signal, groups []int) (has bool) {
	t.walk(func(p *Process) {
		status := p.status()
		group, _ := unix.Getpgid(p.PID) // 0 if it has ended
		has = has || status.hasSignal("SigCgt", sig) && !status.isDying() && slices.Contains(groups, group)
	}, nil)
	return has
}

// End kills the members and waits until all are dead, all others refuse the signal, or ctx ends. It
// returns the survivors.
func (t *Tree) End(ctx context.Context) (survivors []Survivor) {
	Kill(t)
	Await(ctx, []*Tree{t}, func(_ int, left []Survivor) { survivors = left })
	return survivors
}

// Survivors returns the members that are not dead.
func (t *Tree) Survivors() (left []Survivor) {
	note := func(p *Process) {
		if !p.IsDead() {
			left = append(left, Survivor{p.PID, p.status().text("Name"), errors.Is(p.signal(0), unix.EPERM)})
		}
	}
	// A pass misses a process that changes its parent meanwhile. That parent has died, so the next
	// pass has other members.
	for before := t.walk(note, nil); len(left) == 0; {
		members := t.walk(note, nil)
		if maps.Equal(before, members) {
			break
		}
		before = members
	}
	return left
}

// A pass visits each member once.
type pass struct {
	tree          *Tree
	before, after func(*Process) // called before and after the children of a process; may be nil
	visited       map[int]bool
	maxDescriptor int
}

// walk makes a pass and returns the PIDs that it has visited.
func (t *Tree) walk(before, after func(*Process)) map[int]bool {
	var limit unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) // after an error nothing is remembered
	w := pass{t, before, after, map[int]bool{}, int(min(limit.Cur, 1<<30)) - spareDescriptors}
	if t.seen == nil {
		t.seen = map[int]*Process{}
	}
	for pid, p := range t.seen {
		if !p.exists() {
			p.Close()
			delete(t.seen, pid)
		}
	}
	for _, root := range slices.Concat(t.Parents, t.Roots) {
		if root.exists() {
			w.visit(root)
		}
	}
	for _, pid := range slices.Sorted(maps.Keys(t.seen)) {
		w.visit(t.seen[pid])
	}
	for _, dir := range t.Cgroups {
		for _, pid := range readCgroup(dir) {
			if pid != ownPID() {
				w.visitNumber(pid, nil)
			}
		}
	}
	return w.visited
}

func (w *pass) visit(p *Process) {
	isMember := p.PID != ownPID() && !slices.Contains(w.tree.Parents, p)
	if w.visited[p.PID] || isMember && w.isSpared(p.PID) {
		return
	}
	w.visited[p.PID] = true
	isMember = isMember && (!w.tree.SparesWatchers || !p.isWatcher())
	if w.before != nil && isMember {
		w.before(p)
	}
	for _, child := range p.Children() {
		if child != ownPID() {
			w.visitNumber(child, p)
		}
	}
	if w.after != nil && isMember {
		w.after(p)
	}
}

func (w *pass) isSpared(pid int) bool { return pid == 1 || slices.Contains(w.tree.Spared, pid) }

// visitNumber visits the process that has a number, if it is a child of parent or parent is nil.
func (w *pass) visitNumber(pid int, parent *Process) {
	if w.visited[pid] || w.isSpared(pid) {
		return
	}
	p := w.tree.seen[pid]
	if p == nil {
		var err error
		if p, err = Open(pid); err != nil {
			return
		}
		if parent != nil && (p.status().text("PPid") != strconv.Itoa(parent.PID) || !parent.exists()) {
			p.Close() // the number may be that of another process by now
			return
		}
		if p.dir < w.maxDescriptor {
			w.tree.seen[pid] = p
		} else {
			defer p.Close()
		}
	}
	w.visit(p)
}
