// Package effort decides how much the tests do: whether the slow ones run, for how many rounds, and
// with which seed.
//
// By default, tests run a few rounds with a fixed seed, so that a failure points to the change that
// caused it. Searching for unknown bugs is the job of the longer runs, which set LOCKFS_TEST_LONG
// and LOCKFS_TEST_SEED.
package effort

import (
	"flag"
	"log"
	"os"
	"strconv"
	"testing"
)

// IsShort reports whether tests should run only a few rounds. Unlike with [testing.Short], that is
// the default.
func IsShort() bool { return os.Getenv("LOCKFS_TEST_LONG") == "" }

// IncludesSlowTests reports whether the end-to-end tests and the comparisons with past releases
// should run. Like benchmarks, they must be asked for, with a -run pattern such as ".". The flags
// must have been parsed.
func IncludesSlowTests() bool { return flag.Lookup("test.run").Value.String() != "" }

// Seed returns the seed for a randomized test, and logs how to use it again.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := ConfiguredSeed()
	t.Logf("LOCKFS_TEST_SEED=%d", seed)
	return seed
}

// ConfiguredSeed returns the value of LOCKFS_TEST_SEED, or 1 if it is not set.
func ConfiguredSeed() uint64 {
	text := os.Getenv("LOCKFS_TEST_SEED")
	if text == "" {
		return 1
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil || seed == 0 {
		log.Fatalf("LOCKFS_TEST_SEED is %q, but must be a positive integer", text)
	}
	return seed
}
