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

// A Tree is a set of processes with all their descendants, or the processes in a cgroup. Until
// Close, it remembers every process that it has seen, so a process remains a member after its
// parent exits. A Tree is not safe for concurrent use.
//
// The members are:
//
//   - the processes in Roots, except for the calling process
//   - the children of any member or of any process in Parents, even if /proc hides them
//   - if Cgroup is set, every process that has a thread in that cgroup; in this case, being a
//     member's child is not enough
//   - every process that was a member earlier
//
// PID 1, the processes in Spared, and their descendants are excluded. If SparesMonitors is set, a
// process that has called [DeclareMonitor] is excluded too, but its children are not.
type Tree struct {
	// Roots lists the processes at the top of the tree. They and their descendants are members. The
	// caller remains responsible for closing these handles. If the calling process is listed, only
	// its descendants are members, so it never signals itself.
	Roots []*Process
	// Parents lists processes that do not belong to the tree themselves, but whose descendants do.
	// If one of these processes descends from another, the descendant must be listed first.
	Parents []*Process
	// Cgroup is the directory of a cgroup. The processes in it, and in the cgroups below it, belong
	// to the tree. If this field is set, Roots and Parents must be empty.
	Cgroup string
	// Spared lists PIDs that are excluded along with their descendants. PID 1 is always spared.
	Spared []int
	// SparesMonitors, if true, excludes from the tree any process that has called [DeclareMonitor].
	// The descendants of such a process are still members.
	SparesMonitors bool

	seen      map[int]*Process
	cgroupErr error // from reading the cgroup in the last walk
}

// A Survivor is a process in a Tree that is not dead, and so can still write.
type Survivor struct {
	PID       int    // if 0, Name explains why members may have been missed
	Name      string // the command name, which may contain arbitrary bytes
	IsRefused bool   // the caller has no permission to signal it
}

func (s Survivor) String() string {
	if s.PID == 0 {
		return s.Name
	}
	return fmt.Sprintf("%d (%s)", s.PID, cmp.Or(s.Name, "hidden"))
}

// spareDescriptors is how many file descriptors a Tree leaves free for other uses. A Tree keeps one
// descriptor open for each process that it remembers, so it stops remembering new processes when it
// gets this close to the limit on open files.
const spareDescriptors = 256

// Close forgets the processes that the tree has seen.
func (t *Tree) Close() {
	for _, p := range t.seen {
		p.Close()
	}
	t.seen = nil
}

// Members returns the PIDs of the processes that are currently in the tree, plus those in
// t.Parents. A member that has been found once stays in the tree even if it is reparented.
func (t *Tree) Members() []int { return slices.Collect(maps.Keys(t.walk(nil, nil))) }

// A ListedProcess describes a process in a Tree.
type ListedProcess struct {
	PID, Parent int
	Name        string // the command name, which may contain arbitrary bytes
}

// List returns the members that are alive and that the caller may signal, parents first.
func (t *Tree) List() (list []ListedProcess) {
	t.walk(func(p *Process) {
		if p.liveness() == alive && p.signal(0) == nil {
			status := p.status()
			list = append(list, ListedProcess{PID: p.PID, Parent: status.number("PPid"), Name: status.text("Name")})
		}
	}, nil)
	return list
}

// Signal sends a signal once to each process in the tree, parents first.
func (t *Tree) Signal(sig unix.Signal) {
	t.signalEach(func(p *Process) { _ = p.signal(sig) }) // Survivors reports failures
}

// signalEach calls send for each process, parents first. It skips the children that a process
// starts after its turn, because those are doing its clean-up, as in a shell's trap.
func (t *Tree) signalEach(send func(*Process)) {
	// Record all members first, because a parent that dies of the signal orphans its children.
	predatesSignal := t.walk(nil, nil)
	addChildren := func(p *Process) {
		for _, child := range p.Children() {
			predatesSignal[child] = true
		}
	}
	// That walk can miss a process whose parent exited meanwhile. A subreaper has it by now.
	for _, root := range slices.Concat(t.Parents, t.Roots) {
		addChildren(root)
	}

	t.walk(func(p *Process) {
		if !predatesSignal[p.PID] {
			return
		}
		addChildren(p)
		send(p)
	}, nil)
}

// SignalOwnGroup is like Signal, but signals only the processes in the caller's process group.
func (t *Tree) SignalOwnGroup(sig unix.Signal) {
	groupIn := func(status fields) string { return strings.Split(status.text("NSpgid"), "\t")[0] }
	own := groupIn(readFields(unix.AT_FDCWD, "/proc/self/status"))
	t.signalEach(func(p *Process) {
		if groupIn(p.status()) == own {
			_ = p.signal(sig) // ignore failures, as kill(2) does for a group
		}
	})
}

// HasHandler reports whether any live process in the tree catches sig, or blocks it as programs
// that use signalfd(2) do. It considers only processes in the given process groups.
func (t *Tree) HasHandler(sig unix.Signal, groups []int) (has bool) {
	t.walk(func(p *Process) {
		status := p.status()
		group, _ := unix.Getpgid(p.PID) // 0 if it has exited
		handles := status.hasSignal("SigCgt", sig) || status.hasSignal("SigBlk", sig)
		if !has {
			has = handles && !status.isDying() && slices.Contains(groups, group)
		}
	}, nil)
	return has
}

// KillAndWait kills the tree's processes, and waits until all of them are dead, the remaining ones
// cannot be signaled, or ctx is done. It returns the survivors.
func (t *Tree) KillAndWait(ctx context.Context) (survivors []Survivor) {
	Kill(t)
	Await(ctx, []*Tree{t}, func(_ int, left []Survivor) { survivors = left })
	return survivors
}

// Survivors returns the processes in the tree that are not dead, and so can still write.
func (t *Tree) Survivors() []Survivor {
	left, _ := t.findSurvivors()
	return left
}

// findSurvivors returns the tree's members that are still alive, meaning that they could start a
// new write to a file. It also reports whether any member is in the middle of exiting, which does
// not count as alive.
func (t *Tree) findSurvivors() (left []Survivor, isExiting bool) {
	note := func(p *Process) {
		l := p.liveness()
		if isExiting = isExiting || l == exiting; l == alive {
			left = append(left, Survivor{p.PID, p.status().text("Name"), errors.Is(p.signal(0), unix.EPERM)})
		}
	}

	// A walk can miss a process that is reparented while it runs. In that case the old parent has
	// died and the next walk sees different members, so repeat until two walks agree.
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

// A treeWalk is one traversal of a Tree, which visits each process once.
type treeWalk struct {
	tree          *Tree
	before, after func(*Process) // called before and after the children of a process; may be nil
	visited       map[int]bool
	maxDescriptor int
}

// walk visits every process in the tree, and returns the set of visited PIDs. For each process, it
// calls the first callback before visiting the children, and the second one afterwards. Either
// callback may be nil.
func (t *Tree) walk(before, after func(*Process)) map[int]bool {
	var limit unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) // on error, no processes are remembered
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
	if w.visited[p.PID] || (isMember && w.isSpared(p.PID)) {
		return
	}
	w.visited[p.PID] = true
	isMember = isMember && (!w.tree.SparesMonitors || !p.isMonitor())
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

// visitPID visits the process with the given PID. If parent is not nil, a newly found process must
// be its child. This guards against the PID having been reused since the caller listed it.
func (w *treeWalk) visitPID(pid int, parent *Process) {
	if w.visited[pid] || w.isSpared(pid) || pid == ownPID() {
		return
	}
	p := w.tree.seen[pid]
	if p == nil {
		var err error
		if p, err = Open(pid); err != nil { // it exited, /proc has hidepid, or we are out of descriptors
			p = &Process{PID: pid, dir: hiddenDir}
		}
		if !p.exists() || (parent != nil && !p.isChildOf(parent)) {
			p.Close() // the PID may have been reused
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

// isChildOf reports whether p is a child of the given parent. It is used to rule out PID reuse
// after p's PID was found in the parent's list of children. A process that /proc hides is assumed
// to be a child.
func (p *Process) isChildOf(parent *Process) bool {
	status := p.status()
	if status == "" {
		return true
	}
	return status.number("PPid") == parent.PID && parent.exists()
}
