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
	// maxEntrySteps is what one entry may cost, whatever the size of the state.
	maxEntrySteps = 12_000_000

	// maxSearchSteps is that for an entry by which the leader continues searches for deadlocks. One
	// search is never divided, and may pass all waits of a host.
	maxSearchSteps = 48_000_000

	// maxGrowth is how many times the steps of a load ten times as large may take.
	maxGrowth = 15

	// defaultShortSize is the largest size of a load unless LOCKFS_LIMITS is set.
	defaultShortSize = 10_000
)

// TestStepsAreBounded runs each load at a tenth of its size and at the whole.
func TestStepsAreBounded(t *testing.T) {
	program := filepath.Join(t.TempDir(), "steps")
	build := exec.Command("go", "build", "-buildvcs=false", "-o", program, "-cover", "-covermode=atomic",
		"-coverpkg=.,../../state,../../state/internal/...,../../queue,../../internal/table,../../internal/intrusive,github.com/google/btree", ".")
	build.Env = append(build.Environ(), "GOGC=400") // the compiler is faster with it
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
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

// runLoad returns the figures that the program prints.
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
