// Package property runs rapid's property tests with the seed of package effort. Left to itself,
// rapid would draw a new seed for every run.
package property

import (
	"flag"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/effort"
)

// rapid takes its seed only from a flag. The command line is parsed later, so -rapid.seed overrides
// this value.
func init() {
	if err := flag.Set("rapid.seed", strconv.FormatUint(effort.ConfiguredSeed(), 10)); err != nil {
		panic(err)
	}
}

// Check is [rapid.Check] with the configured seed.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	rapid.Check(t, property)
}
