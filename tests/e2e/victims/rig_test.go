package victims

import (
	"fmt"
	"maps"
	"net"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// loss is a way in which the programs lose their locks.
type loss struct {
	name     string
	files    []string // whose locks are lost
	isAtomic bool     // all locks are lost at the same moment
	cause    func(r *rig, trials []*trial)
}

var losses = []loss{
	{name: "revoked", files: []string{"a"}, cause: func(_ *rig, trials []*trial) {
		forEach(trials, 8, (*trial).revoke)
	}},
	{name: "daemon stops", files: []string{"a", "b"}, isAtomic: true, cause: func(r *rig, _ []*trial) {
		r.loser.Terminate()
	}},
	{name: "daemon killed", files: []string{"a", "b"}, isAtomic: true, cause: func(r *rig, _ []*trial) {
		r.loser.Signal(syscall.SIGKILL)
	}},
}

const loserIndex = 1

// logTimeout is how long to wait for a line that is missing from the log.
const logTimeout = 30 * time.Second

// rig is a cluster in which one host runs programs and loses their locks to the other.
type rig struct {
	loser, other *harness.Daemon
	loss         loss

	mu       sync.Mutex
	launcher *child
}

// startTwoHosts starts a host that can lose its locks, and another that is the only voter.
func startTwoHosts(t *testing.T) (loser, other *harness.Daemon) {
	c := harness.StartCluster(t, harness.ClusterOptions{
		Hosts: 2, Voters: 1, Views: []string{"lock", "posix"},
		Args: func(int, string) []string { return []string{"--drain", "100ms"} },
	})
	return c.Hosts[loserIndex], c.Hosts[0]
}

// runPrograms runs the programs side by side on a new cluster, causes the loss, and returns the
// trials that differ from the model.
func runPrograms(t *testing.T, l loss, programs []program) []*trial {
	fixture.NeedPrograms(t, "python3")
	r := &rig{loss: l}
	r.loser, r.other = startTwoHosts(t)
	r.startLauncher(t)

	var trials []*trial
	for i, p := range programs {
		next := &trial{rig: r, prefix: fmt.Sprintf("t%d-", i), program: p, children: map[string]*child{}}
		next.model, _, next.effects = replay(p)
		next.listener = r.listen(t, next.prefix)
		defer next.close()
		trials = append(trials, next)
	}
	mustPlay(t, trials, (*trial).playBeforeReload)
	harness.WaitUntil(t, hangTimeout, "a reload", func() (string, bool) { return "", r.loser.TryTakeOver() })
	mustPlay(t, trials, (*trial).playAfterReload)

	// The successors ask before the loss, so that they start as early as the daemon lets them.
	var successors sync.WaitGroup
	for _, next := range trials {
		successors.Go(next.dismissWaiter)
		for _, file := range l.files {
			successors.Go(func() { next.succeed(file) })
		}
	}
	l.cause(r, trials)
	successors.Wait()
	forEach(trials, 4, (*trial).checkSurvivors)
	r.checkLog(trials)
	return findFailed(trials)
}

// checkLog waits until the log names exactly the victims of each trial that has not failed already.
func (r *rig) checkLog(trials []*trial) {
	deadline := time.Now().Add(logTimeout)
	for _, next := range trials {
		for len(next.mismatches) == 0 {
			logged := next.findLoggedVictims(r.loser.Log())
			if maps.Equal(logged, next.victims()) {
				break
			}
			if time.Now().After(deadline) {
				next.report("the log names %v as terminated", logged.sorted())
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
}

// mustPlay ends the test if a step fails in any trial.
func mustPlay(t *testing.T, trials []*trial, play func(*trial) error) {
	forEach(trials, 4, func(next *trial) {
		if err := play(next); err != nil {
			t.Errorf("%s\n\t%v", next.program, err)
		}
	})
	if t.Failed() {
		t.FailNow()
	}
}

func findFailed(trials []*trial) []*trial {
	var failed []*trial
	for _, next := range trials {
		if len(next.mismatches) > 0 {
			failed = append(failed, next)
		}
	}
	return failed
}

func (r *rig) listen(t *testing.T, prefix string) *net.UnixListener {
	address := &net.UnixAddr{Net: "unix", Name: filepath.Join(r.loser.Dir, prefix+"socket")}
	listener, err := net.ListenUnix("unix", address)
	fixture.Must(t, err)
	return listener
}

func (r *rig) startLauncher(t *testing.T) {
	listener := r.listen(t, "launcher-")
	defer listener.Close()
	script, err := filepath.Abs("interpreter.py")
	fixture.Must(t, err)
	cmd := exec.Command("python3", "-SIB", script, listener.Addr().String())
	fixture.Must(t, cmd.Start())
	r.launcher, err = acceptChild(listener)
	fixture.Must(t, err)
	t.Cleanup(func() {
		r.launcher.kill()
		_ = cmd.Wait() // always an error, since it was killed
	})
}

func (r *rig) callLauncher(command string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.launcher.call(command)
}

// forEach calls do for each trial, with at most limit calls at a time, and waits for all.
func forEach(trials []*trial, limit int, do func(*trial)) {
	var calls sync.WaitGroup
	slots := make(chan struct{}, limit)
	for _, next := range trials {
		slots <- struct{}{}
		calls.Go(func() {
			do(next)
			<-slots
		})
	}
	calls.Wait()
}
