package cluster

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// seedVariable names the environment variable that makes TestRandomFaults run a single seed in the
// current process, and print its log.
const seedVariable = "LOCKFS_CLUSTER_SEED"

// TestRandomFaults runs the simulation for LOCKFS_CLUSTER_SEEDS seeds, starting at
// LOCKFS_CLUSTER_FIRST.
func TestRandomFaults(t *testing.T) {
	if os.Getenv(seedVariable) != "" {
		simulate(t, randomOptions(numberOf(t, seedVariable, 0)), os.Stdout, runAtRandom)
		return
	}
	first, count := numberOf(t, "LOCKFS_CLUSTER_FIRST", 1), numberOf(t, "LOCKFS_CLUSTER_SEEDS", 3)
	runSeeds(t.Context(), os.Args[0], first, count, func(seed uint64, log []byte) {
		t.Errorf("seed %d: %s\n%sThe log is in %s. Run it again: %s=%d go test ./cluster -run TestRandomFaults", seed, firstFailure(log),
			busyGoroutines(log), keepLog(t, fmt.Sprint("seed-", seed), log), seedVariable, seed)
	})
}

// numberOf parses an environment variable as a number. If the variable is empty, it returns the
// given default.
func numberOf(t *testing.T, variable string, unset uint64) uint64 {
	n, err := strconv.ParseUint(cmp.Or(os.Getenv(variable), fmt.Sprint(unset)), 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", variable, err)
	}
	return n
}

// seedTimeout is the real time after which the simulation of a seed counts as hung. A seed normally
// takes a few seconds at most, but over ten times as long while the other steps of `make test` are
// running.
const seedTimeout = 5 * time.Minute

// runSeeds runs the simulation for a range of seeds, using the given test binary. Each seed gets
// its own process, because raft may panic. One seed runs per processor at a time, and no more are
// started once ctx is done.
func runSeeds(ctx context.Context, program string, first, count uint64, failed func(seed uint64, log []byte)) {
	var workers sync.WaitGroup
	var started atomic.Uint64
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for i := started.Add(1); i <= count && ctx.Err() == nil; i = started.Add(1) {
				if log, err := runSeed(program, first+i-1); err != nil {
					failed(first+i-1, log)
				}
			}
		})
	}
	workers.Wait()
}

func runSeed(program string, seed uint64) (log []byte, err error) {
	// The parent owns the directory, because a process that panics cannot clean up.
	dir, err := os.MkdirTemp(fixture.FastTempRoot(), "lockfs-seed")
	if err != nil {
		return []byte(err.Error()), err
	}
	defer os.RemoveAll(dir)
	cmd := exec.Command(program, "-test.run=^TestRandomFaults$", "-test.timeout="+seedTimeout.String())
	cmd.Env = append(os.Environ(), fmt.Sprint(seedVariable, "=", seed), simDirVariable+"="+dir, "GOGC=400")
	if seed%8 != 0 { // one thread is much faster; several give different interleavings
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1")
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd.CombinedOutput()
}

// firstFailure returns the first line in a seed's log that reports a failure.
func firstFailure(log []byte) string {
	line := regexp.MustCompile(`(?m)FAILED: .*|^panic: .*|^fatal error: .*|DATA RACE|^ +\w+_test.go:\d+: .*`).Find(log)
	return strings.TrimSuffix(string(line), `"`)
}

// busyGoroutines returns the stacks of the goroutines that kept simulated time from advancing when
// a seed timed out. The stacks distinguish a hang from a slow run. They go into the test's output,
// because CI keeps no log files.
func busyGoroutines(log []byte) (stacks string) {
	for stack := range strings.SplitAfterSeq(string(log), "\n\n") {
		if head, _, _ := strings.Cut(stack, "\n"); strings.Contains(head, "synctest bubble") && !strings.Contains(head, "(durable)") {
			stacks += stack
		}
	}
	return stacks
}

// keepLog writes a log to build/sim and returns its path.
func keepLog(t *testing.T, name string, log []byte) string {
	path, err := filepath.Abs(filepath.Join("..", "build", "sim", name+".log"))
	if err := cmp.Or(err, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, log, 0o644)); err != nil {
		t.Errorf("%v; the log:\n%s", err, log)
	}
	return path
}
