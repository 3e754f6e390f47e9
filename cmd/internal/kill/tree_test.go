package kill

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

func TestMain(m *testing.M) { os.Exit(fixture.RunInPIDNamespace(m)) }

// A script is a running shell whose descendants all share its standard output.
type script struct {
	*Process
	output *bufio.Reader
}

// startScript starts a shell script, and waits for its first line of output.
func startScript(t *testing.T, text string) (s script, line string) {
	t.Helper()
	fixture.NeedPIDNamespace(t)
	cmd := exec.Command("sh", "-c", text)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	s.output = bufio.NewReader(out)
	s.Process, err = Open(cmd.Process.Pid)
	must(t, err)
	t.Cleanup(func() {
		s.Close()
		_ = unix.Kill(-cmd.Process.Pid, unix.SIGKILL) // it may have exited
		_ = cmd.Wait()                                // fails, because it was killed
	})
	line, err = s.output.ReadString('\n')
	must(t, err)
	return s, line[:len(line)-1]
}

// end kills a tree, and waits until every process has closed the script's output.
func (s script) end(t *testing.T, tree *Tree) {
	t.Helper()
	defer tree.Close()
	if left := tree.KillAndWait(t.Context()); left != nil {
		t.Fatalf("survivors = %v, want none", left)
	}
	_, err := io.Copy(io.Discard, s.output)
	must(t, err)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestKillsProcessesThatKeepForking(t *testing.T) {
	const spawn = `for i in $(seq 50); do setsid sleep 1000 & done; echo started`
	s, _ := startScript(t, "setsid sh -c '"+spawn+"; wait' & timeout 1000 sh -c '"+spawn+"; "+spawn+"; wait' & wait")
	s.end(t, &Tree{Roots: []*Process{s.Process}})
}

func TestKillsTreeWithoutProcChildrenFiles(t *testing.T) {
	defer func(f func() bool) { hasChildrenFiles = f }(hasChildrenFiles)
	hasChildrenFiles = func() bool { return false }
	s, _ := startScript(t, `setsid sh -c 'sleep 1000 & echo started; wait' & wait`)
	s.end(t, &Tree{Roots: []*Process{s.Process}})
}

func TestProcessRemainsMemberAfterParentExits(t *testing.T) {
	s, _ := startScript(t, `setsid sh -c 'trap "" TERM; echo started; exec sleep 1000' & wait`)
	tree := &Tree{Roots: []*Process{s.Process}}
	tree.Signal(unix.SIGTERM)
	must(t, unix.Waitid(unix.P_PID, s.PID, nil, unix.WEXITED|unix.WNOWAIT, nil))
	if left := tree.Survivors(); len(left) != 1 || left[0].IsRefused {
		t.Errorf("survivors: %v, want the one that ignores the signal", left)
	}
	s.end(t, tree)
}

func TestSignalSparesTheCleanUpThatItCauses(t *testing.T) {
	s, worker := startScript(t, `trap 'sleep 1000 & echo cleaning; wait' TERM; sleep 1000 & echo $!; wait`)
	tree := &Tree{Roots: []*Process{s.Process}}
	var children []string
	tree.signalEach(func(p *Process) {
		must(t, p.signal(unix.SIGTERM))
		if p.PID != s.PID {
			children = append(children, strconv.Itoa(p.PID))
			return
		}
		_, err := s.output.ReadString('\n') // let the trap run before the walk continues
		must(t, err)
	})
	if !slices.Equal(children, []string{worker}) {
		t.Errorf("signaled children = %v, want only %s", children, worker)
	}
	s.end(t, tree)
}

// The test process is PID 1, so it inherits orphans as the reaper of `lockfs run` does.
func TestSignalReachesAProcessThatIsOrphanedDuringTheWalk(t *testing.T) {
	s, orphan := startScript(t, `sleep 1000 & echo $!; wait`)
	self, err := OpenSelf()
	must(t, err)
	defer self.Close()
	tree := &Tree{Parents: []*Process{self}}

	// Kill the shell after our children have been listed, but before its own are.
	original := hasChildrenFiles
	defer func() { hasChildrenFiles = original }()
	listings := 0
	hasChildrenFiles = func() bool {
		listings++
		if listings == 2 {
			must(t, s.signal(unix.SIGKILL))
			must(t, unix.Waitid(unix.P_PID, s.PID, nil, unix.WEXITED|unix.WNOWAIT, nil))
		}
		return original()
	}

	var signaled []string
	tree.signalEach(func(p *Process) { signaled = append(signaled, strconv.Itoa(p.PID)) })
	if !slices.Contains(signaled, orphan) {
		t.Errorf("signaled processes = %v, want the orphan %s among them", signaled, orphan)
	}
	s.end(t, tree)
}

func TestCallerAndSparedProcessesSurvive(t *testing.T) {
	spared, line := startScript(t, `sleep 1000 & echo $!; wait`)
	s, _ := startScript(t, `echo started; exec sleep 1000`)
	self, err := OpenSelf()
	must(t, err)
	defer self.Close()
	s.end(t, &Tree{Roots: []*Process{self}, Spared: []int{spared.PID}})
	others := Tree{Roots: []*Process{spared.Process}}
	defer others.Close()
	left := others.Survivors()
	if len(left) != 2 || !slices.ContainsFunc(left, func(s Survivor) bool { return strconv.Itoa(s.PID) == line }) {
		t.Errorf("want the spared process and its child %s to survive, got %v", line, left)
	}
}

func TestProcessesOfACgroupAreMembers(t *testing.T) {
	s, child := startScript(t, `sleep 1000 & echo $!; wait`)
	dir := t.TempDir()
	must(t, os.Mkdir(dir+"/below", 0o755))
	must(t, os.WriteFile(dir+"/cgroup.procs", []byte(child), 0o644))
	must(t, os.WriteFile(dir+"/below/cgroup.procs", fmt.Appendf(nil, "1\n%d\n", s.PID), 0o644))
	s.end(t, &Tree{Cgroup: dir})
}

func TestCgroupThatCannotBeReadIsNotEmpty(t *testing.T) {
	unreadable, unseen := t.TempDir(), t.TempDir()
	must(t, os.Mkdir(unreadable+"/cgroup.procs", 0o755))
	must(t, os.WriteFile(unseen+"/cgroup.procs", []byte("0\n"), 0o644))
	for dir, want := range map[string]int{unreadable: 1, unseen: 1, unseen + "/missing": 0} {
		if left := (&Tree{Cgroup: dir}).Survivors(); len(left) != want {
			t.Errorf("%s: survivors: %v, want %d", dir, left, want)
		}
	}
}

func TestAllTreesAreStoppedBeforeOneIsKilled(t *testing.T) {
	dir := t.TempDir()
	must(t, unix.Mkfifo(dir+"/pipe", 0o600))
	first, _ := startScript(t, `exec 3<>`+dir+`/pipe; echo started; exec sleep 1000`)
	trees := []*Tree{{Roots: []*Process{first.Process}}, {Cgroup: dir + "/missing"}}
	for range 20 { // each of these creates a file as soon as the first script dies
		s, _ := startScript(t, `exec 3<`+dir+`/pipe; echo started; read line <&3; : >`+dir+`/late; exec sleep 1000`)
		trees = append(trees, &Tree{Roots: []*Process{s.Process}})
	}
	wasAlive, ended := Kill(trees...), 0
	Await(t.Context(), trees, func(i int, left []Survivor) {
		if ended++; left != nil || wasAlive[i] != (i != 1) {
			t.Errorf("tree %d: wasAlive = %v, survivors = %v; want %v and none", i, wasAlive[i], left, i != 1)
		}
		trees[i].Close()
	})
	if _, err := os.Stat(dir + "/late"); err == nil || ended != len(trees) {
		t.Errorf("%d of %d trees finished; stat of the file that a late script creates = %v, want it missing", ended, len(trees), err)
	}
}
