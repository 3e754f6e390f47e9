package victims

import (
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// startTimeTick is the resolution of a process's start time in /proc.
const startTimeTick = 10 * time.Millisecond

// trial is one program's run with real processes.
type trial struct {
	rig      *rig
	prefix   string // of the names of its files and processes
	program  program
	model    *model   // after the last step
	effects  []effect // of each step
	lastFork time.Time
	listener *net.UnixListener
	children map[string]*child

	mu         sync.Mutex
	mismatches []string
}

func (r *trial) report(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mismatches = append(r.mismatches, fmt.Sprintf(format, args...))
}

// playBeforeReload starts a successor for each file, which does nothing yet. If the program has a
// reload, it also takes the steps before that.
func (r *trial) playBeforeReload() error {
	for _, name := range r.rig.loss.files {
		if err := r.start("next-"+name, nil); err != nil {
			return err
		}
	}
	return r.play(0, slices.IndexFunc(r.program, step.isReload))
}

func (r *trial) playAfterReload() error {
	return r.play(slices.IndexFunc(r.program, step.isReload)+1, len(r.program))
}

// play takes the steps from the index start up to, but not including, the index end.
func (r *trial) play(start, end int) error {
	for i := start; i < end; i++ {
		s := r.program[i]
		if r.effects[i].isGrant {
			// Nobody can tell that a child is older than a grant unless a whole tick lies between them.
			time.Sleep(time.Until(r.lastFork.Add(2 * startTimeTick)))
		}
		if err := r.takeStep(s, r.effects[i]); err != nil {
			return fmt.Errorf("step %d, %s: %w", i+1, program{s}, err)
		}
		if s.call == "fork" {
			r.lastFork = time.Now()
		}
	}
	return nil
}

func (r *trial) takeStep(s step, e effect) error {
	c := r.children[s.process]
	var err error
	switch {
	case s.call == "start":
		err = r.start(s.process, s.args)
	case s.call == "fork":
		if err = c.call("fork " + r.prefix + strings.Join(s.args, " ")); err == nil {
			err = r.accept(s.args[0])
		}
	case s.call == "exit" || s.call == "die":
		if err = c.send(s.command()); err == nil {
			err = c.waitForExit()
		}
	case e.waits:
		if err = c.send(s.command()); err == nil {
			queue := filepath.Join(r.rig.loser.LockMount, ".lockfs/waiting", r.prefix+"a")
			err = r.children["next-a"].call("await_entry " + queue)
		}
	default:
		err = c.call(s.command())
	}
	if err == nil && e.wakes != "" {
		err = r.children[e.wakes].receiveOK()
	}
	return err
}

func (r *trial) start(name string, temper []string) error {
	paths := filepath.Join(r.rig.loser.Dir, "{view}", r.prefix)
	words := append([]string{"start", r.listener.Addr().String(), paths, r.prefix + name}, temper...)
	if err := r.rig.callLauncher(strings.Join(words, " ")); err != nil {
		return err
	}
	return r.accept(name)
}

func (r *trial) accept(name string) error {
	c, err := acceptChild(r.listener)
	if err == nil {
		r.children[name] = c
	}
	return err
}

// succeed takes a file's locks on the other host. By then, its victims must be dead.
func (r *trial) succeed(file string) {
	command := "succeed " + filepath.Join(r.rig.other.PosixMount, r.prefix+file)
	names := map[string]string{}
	for name := range (verdict{model: r.model}).findVictims(file) {
		pid := strconv.Itoa(r.children[name].pid)
		names[pid] = name
		command += " " + pid
	}
	err := r.children["next-"+file].call(command)
	if err == nil {
		return
	}
	var running []string
	for pid := range strings.FieldsSeq(err.Error()) {
		if names[pid] == "" {
			r.report("the successor on %s failed: %v", file, err)
			return
		}
		running = append(running, names[pid])
	}
	slices.Sort(running)
	r.report("%v still ran when the successor on %s started", running, file)
}

// dismissWaiter lets the waiting process give up its lock, if the loss has granted it one.
func (r *trial) dismissWaiter() {
	w := r.model.waiter
	if w == nil {
		return
	}
	c := r.children[w.process.name]
	if c.receiveOK() == nil {
		_ = c.call("flock " + w.step.args[0] + " un") // checkSurvivors notices if it is dead
	}
}

// revoke revokes all locks that the program has on the file a.
func (r *trial) revoke() {
	path := filepath.Join(r.rig.other.LockMount, r.prefix+"a")
	out, err := exec.Command(harness.Binary(), "revoke", path, harness.HostName(loserIndex)).CombinedOutput()
	if err != nil {
		r.report("lockfs revoke: %v: %s", err, out)
	}
}

func (r *trial) victims() processSet {
	return verdict{model: r.model}.findVictims(r.rig.loss.files...)
}

func (r *trial) checkSurvivors() {
	victims := r.victims()
	for _, p := range r.model.processes {
		if p.hasExited || victims[p.name] {
			continue
		}
		if err := r.children[p.name].call("ping"); err != nil {
			r.report("%s was terminated", p.name)
		}
	}
}

// findLoggedVictims returns the processes that the log names as terminated, by both name and PID.
func (r *trial) findLoggedVictims(log string) processSet {
	logged := processSet{}
	for line := range strings.Lines(log) {
		if !strings.Contains(line, `msg="terminated `) {
			continue
		}
		for name, c := range r.children {
			if strings.Contains(line, fmt.Sprintf(" pid=%d comm=%s%s ", c.pid, r.prefix, name)) {
				logged[name] = true
			}
		}
	}
	return logged
}

func (r *trial) close() {
	for _, c := range r.children {
		c.kill()
	}
	_ = r.listener.Close()
}

func (r *trial) String() string {
	return fmt.Sprintf("%s\n\tvictims by the rules: %v\n\t%s\n\t(its files and processes are named %s*)",
		r.program, r.victims().sorted(), strings.Join(r.mismatches, "\n\t"), r.prefix)
}
