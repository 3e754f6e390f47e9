package main

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
)

const (
	// maxEntrySteps is the maximum number of steps that applying one entry may take, regardless of
	// the size of the state.
	maxEntrySteps = 12_000_000

	// maxSearchSteps replaces maxEntrySteps for an entry that resumes deferred deadlock searches.
	// It is the higher of the two because a single search is never split, and may visit all waiters
	// of a host.
	maxSearchSteps = 48_000_000

	// maxGrowth is the largest factor by which the step count may increase when a workload becomes
	// ten times larger.
	maxGrowth = 15

	// defaultShortSize caps the size of each workload, unless LOCKFS_LIMITS is set.
	defaultShortSize = 10_000
)

// TestStepsAreBounded runs each workload at a tenth of its size and at full size. It checks that no
// entry is too expensive, and that the total cost grows about linearly.
func TestStepsAreBounded(t *testing.T) {
	program := filepath.Join(t.TempDir(), "steps")
	build := exec.Command("go", "build", "-buildvcs=false", "-o", program, "-cover", "-covermode=atomic",
		"-coverpkg=.,../../state,../../state/internal/...,../../queue,../../internal/table,../../internal/intrusive,github.com/google/btree", ".")
	build.Env = append(build.Environ(), "GOGC=400") // speeds up the compiler
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v: %s", err, out)
	}

	for _, name := range slices.Sorted(maps.Keys(loads)) {
		t.Run(name, func(t *testing.T) {
			load := loads[name]
			size := load.limit
			if os.Getenv("LOCKFS_LIMITS") == "" {
				size = min(size, cmp.Or(load.shortSize, defaultShortSize))
			}

			tenth, _, _ := runLoad(t, program, name, size/10)
			whole, search, most := runLoad(t, program, name, size)
			t.Logf("size %d: %d steps, %.1f times those of a tenth; at most %d in an entry, %d in one that searches",
				size, whole, float64(whole)/float64(tenth), most, search)

			if search > maxSearchSteps {
				t.Errorf("a part of the searches takes %d steps, want at most %d", search, maxSearchSteps)
			}
			if most > maxEntrySteps {
				t.Errorf("an entry takes %d steps, want at most %d", most, maxEntrySteps)
			}
			if whole > maxGrowth*tenth {
				t.Errorf("ten times the size takes more than %d times the steps", maxGrowth)
			}
		})
	}
}

// runLoad runs one workload and returns the step counts that the program prints.
func runLoad(t *testing.T, program, name string, size int) (total, search, most uint64) {
	t.Helper()
	cmd := exec.Command(program, name, strconv.Itoa(size))
	cmd.Env = append(os.Environ(), "GOCOVERDIR="+t.TempDir())
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("size %d: %v: %s", size, err, out)
	}
	if _, err := fmt.Sscan(string(out), &total, &search, &most); err != nil || most == 0 {
		t.Fatalf("size %d: no steps in %q: %v", size, out, err)
	}
	return total, search, most
}
