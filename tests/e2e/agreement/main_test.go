// Package agreement is the specification that the Python, Node.js, Go and Java packages share with
// their stand-ins. It makes up scenarios, predicts each step with a model, and plays it through a
// small driver in each language.
//
//	scenario ──► model ──► expected facts ◄── compared ──► reported facts
//	    │                                                       ▲
//	    └──► player ──► drivers ──► package ──► mount or stand-in
//
// A scenario has four actors. Each is a thread, a goroutine or an asynchronous task that enters and
// leaves nested blocks (`with`, `using`, `Do`, `lead`). After each step, the player waits until the
// drivers report what the model expects. That includes the number of waiters, so a request is in its
// queue before the next step starts. The model rejects a step whose result would depend on timing;
// see model_limits_test.go.
//
// To add a step, give it an entry in stepKinds, and a case in each driver whose language offers it
// (languages_test.go). To check something more after every step, add a fact to model_facts_test.go
// and to each driver's report.
package agreement

import (
	"flag"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/harness"
)

var (
	scenarioCount = flag.Int("scenarios", 0, "how many scenarios each test plays; 0 for its default")
	onlyScenario  = flag.Int("scenario", 0, "play only the scenario with this number")
)

// playerCount is how many scenarios run side by side. They spend most of their time waiting.
const playerCount = 8

// These run on three hosts.
var (
	mixedProcesses         = []process{{python, 0}, {node, 1}, {golang, 2}, {golang, 0}}
	mixedProcessesWithJava = []process{{java, 0}, {node, 1}, {java, 2}, {python, 0}}
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]harness.Program{golang: runGoDriver, inspector: runInspector})
}

// The default counts keep Python, Node.js and Go near 25 s of CPU time in all, because `make test`
// includes them.
func TestStandInsFollowTheModel(t *testing.T) {
	play := func(language string, count int) func(*testing.T) {
		return func(t *testing.T) {
			playScenarios(t, setup{processes: []process{{language: language}}}, chooseCount(count, 2000))
		}
	}
	t.Run(python, func(t *testing.T) {
		t.Run("asyncio", play(python, 120))
		t.Run("threads", play(pythonThreads, 80))
	})
	t.Run(node, play(node, 150))
	t.Run(golang, play(golang, 150))
	t.Run(java, play(java, 150))
}

func TestPackagesFollowTheModel(t *testing.T) {
	for _, language := range []string{python, pythonThreads, node, golang, java} {
		t.Run(language, func(t *testing.T) {
			s := setup{mounts: startMounts(t, 1), processes: []process{{language: language}}}
			playScenarios(t, s, chooseCount(exampleCount+20, 300))
		})
	}
}

func TestMixedLanguagesFollowTheModel(t *testing.T) {
	processes := []process{{python, 0}, {node, 0}, {golang, 0}, {pythonThreads, 0}}
	playScenarios(t, setup{mounts: startMounts(t, 1), processes: processes}, chooseCount(exampleCount+4, 300))
}

func TestMixedHostsFollowTheModel(t *testing.T) {
	playScenarios(t, setup{mounts: startMounts(t, 3), processes: mixedProcesses}, chooseCount(exampleCount+4, 300))
}

func TestJavaAmongOthersFollowsTheModel(t *testing.T) {
	playScenarios(t, setup{mounts: startMounts(t, 3), processes: mixedProcessesWithJava}, chooseCount(exampleCount+4, 300))
}

// Each of two servers has two actors, whose locks the daemon counts as those of one process.
func TestServersOnTwoHostsFollowTheModel(t *testing.T) {
	processes := []process{{python, 0}, {golang, 1}}
	s := setup{mounts: startMounts(t, 2), processes: processes}
	if exampleScenario(nestedKeyBehindABackup).newModel(s) == nil {
		t.Error("the model rejects nestedKeyBehindABackup, which no other setup can make hang")
	}
	playScenarios(t, s, chooseCount(exampleCount+4, 300))
}

func chooseCount(short, long int) int {
	switch {
	case *scenarioCount > 0:
		return *scenarioCount
	case effort.IsShort():
		return short
	default:
		return long
	}
}

func startMounts(t *testing.T, hosts int) (mounts []string) {
	t.Helper()
	args := func(int, string) []string { return []string{"--deadlock-wait", "200ms"} }
	for _, d := range harness.StartCluster(t, harness.ClusterOptions{Hosts: hosts, Args: args}).Hosts {
		mounts = append(mounts, d.LockMount)
	}
	return mounts
}

// playScenarios stops at the first scenario that fails, and prints it in its shortest form.
func playScenarios(t *testing.T, s setup, count int) {
	t.Helper()
	var commands [][]string
	for _, p := range s.processes {
		commands = append(commands, findDriver(t, p.language))
	}
	seed := effort.Seed(t)
	numbers := scenarioNumbers(count)

	var hasFailed atomic.Bool
	var replays atomic.Int64
	var players sync.WaitGroup
	for range playerCount {
		players.Go(func() {
			p := &player{setup: s, commands: commands}
			defer p.stopDrivers()
			defer func() { replays.Add(int64(p.replays)) }()
			for number := range numbers {
				if hasFailed.Load() {
					return
				}
				f := p.play(newScenario(s, seed, number), fullPatience)
				if f != nil && !hasFailed.Swap(true) {
					t.Errorf("-scenario %d fails:\n%v", number, shrink(f, p.play))
				}
			}
		})
	}
	players.Wait()
	t.Logf("replays with a longer TTL: %d", replays.Load())
}

func scenarioNumbers(count int) <-chan int {
	numbers := make(chan int, count)
	defer close(numbers)
	if *onlyScenario > 0 {
		numbers <- *onlyScenario
		return numbers
	}
	for number := 1; number <= count; number++ {
		numbers <- number
	}
	return numbers
}
