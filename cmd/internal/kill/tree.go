package kill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// A Tree is some processes with all their descendants, or the processes of a cgroup. It remembers
// the processes that it has seen until Close, so they stay members when their parents end. One
// goroutine at a time may use it. walk decides for all methods which processes are members:
//
//	a root                                   yes, unless it is the caller
//	a child of a member or of a parent       yes, also if /proc hides it
//	in the cgroup, with at least one thread  yes, but its children are not for that reason
//	a member at an earlier pass              yes
//	PID 1, Spared, their descendants         no
//	a watcher, with SparesWatchers           no, but its children are
type Tree struct {
	// Roots are members. They stay the caller's to close. The calling process is never signalled:
	// as a root it stands for its descendants.
	Roots []*Process
	// Parents are no members, but their descendants are. One that descends from another comes
	// first.
	Parents []*Process
	// Cgroup is the directory of a cgroup, and covers those below it. A tree with a cgroup has
	// neither roots nor parents.
	Cgroup string
	// Spared are PIDs that are left alone, with their descendants. PID 1 always is.
	Spared []int
	// SparesWatchers treats each process that has called DeclareWatcher as one of Parents.
	SparesWatchers bool

	seen      map[int]*Process
	cgroupErr error // of the last pass
}

// A Survivor is a member that is not dead.
type Survivor struct {
	PID       int    // 0: Name says why members may have been missed
	Name      string // any bytes
	IsRefused bool   // the caller may not signal it
}

func (s Survivor) String() string {
	if s.PID == 0 {
		return s.Name
	}
	return fmt.Sprintf("%d (%s)", s.PID, cmp.Or(s.Name, "hidden"))
}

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

// HasHandler reports whether a living member in one of some process groups catches a signal, or
// blocks it as a program with signalfd(2) does.
func (t *Tree) HasHandler(sig unix.Signal, groups []int) (has bool) {
	t.walk(func(p *Process) {
		status := p.status()
		group, _ := unix.Getpgid(p.PID) // 0 if it has ended
		handles := status.hasSignal("SigCgt", sig) || status.hasSignal("SigBlk", sig)
		has = has || handles && !status.isDying() && slices.Contains(groups, group)
	}, nil)
	return has
}

// KillAndWait kills the members and waits until all are dead, all others refuse the signal, or ctx ends. It
// returns the survivors.
func (t *Tree) KillAndWait(ctx context.Context) (survivors []Survivor) {
	Kill(t)
	Await(ctx, []*Tree{t}, func(_ int, left []Survivor) { survivors = left })
	return survivors
}

// Survivors returns the members that can still write.
func (t *Tree) Survivors() []Survivor {
	left, _ := t.findSurvivors()
	return left
}

// findSurvivors returns the survivors, and reports whether another member is still exiting.
func (t *Tree) findSurvivors() (left []Survivor, isExiting bool) {
	note := func(p *Process) {
		l := p.liveness()
		if isExiting = isExiting || l == exiting; l == alive {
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
	if t.cgroupErr != nil {
		left = append(left, Survivor{Name: fmt.Sprintf("of the cgroup %s, which cannot be read: %v", t.Cgroup, t.cgroupErr)})
	}
	return left, isExiting
}

// A pass visits each member once.
type treeWalk struct {
	tree          *Tree
	before, after func(*Process) // called before and after the children of a process; may be nil
	visited       map[int]bool
	maxDescriptor int
}

// walk makes a pass and returns the PIDs that it has visited.
func (t *Tree) walk(before, after func(*Process)) map[int]bool {
	var limit unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) // after an error nothing is remembered
	w := treeWalk{t, before, after, map[int]bool{}, int(min(limit.Cur, 1<<30)) - spareDescriptors}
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
	if t.Cgroup != "" {
		var pids []int
		pids, t.cgroupErr = readCgroup(t.Cgroup)
		for _, pid := range pids {
			w.visitPID(pid, nil)
		}
	}
	return w.visited
}

func (w *treeWalk) visit(p *Process) {
	isMember := p.PID != ownPID() && !slices.Contains(w.tree.Parents, p)
	if w.visited[p.PID] || isMember && w.isSpared(p.PID) {
		return
	}
	w.visited[p.PID] = true
	isMember = isMember && (!w.tree.SparesWatchers || !p.isWatcher())
	if w.before != nil && isMember {
		w.before(p)
	}
	if w.tree.Cgroup == "" {
		for _, child := range p.Children() {
			w.visitPID(child, p)
		}
	}
	if w.after != nil && isMember {
		w.after(p)
	}
}

func (w *treeWalk) isSpared(pid int) bool { return pid == 1 || slices.Contains(w.tree.Spared, pid) }

// visitPID visits the process that has a number, if it is a child of parent or parent is nil.
func (w *treeWalk) visitPID(pid int, parent *Process) {
	if w.visited[pid] || w.isSpared(pid) || pid == ownPID() {
		return
	}
	p := w.tree.seen[pid]
	if p == nil {
		var err error
		if p, err = Open(pid); err != nil { // it has ended, /proc has hidepid, or no descriptor is left
			p = &Process{PID: pid, dir: hiddenDir}
		}
		if !p.exists() || parent != nil && !p.isChildOf(parent) {
			p.Close() // the number may be that of another process by now
			return
		}
		if p.dir != hiddenDir && p.dir < w.maxDescriptor {
			w.tree.seen[pid] = p
		} else {
			defer p.Close()
		}
	}
	w.visit(p)
}

// isChildOf confirms that a process is the one that parent has just listed. A hidden one is.
func (p *Process) isChildOf(parent *Process) bool {
	status := p.status()
	return status == "" || status.number("PPid") == parent.PID && parent.exists()
}
