// Package values tests that a value is whole, or is marked invalid. model_test.go states the rules
// of the manual's values.md, and random_test.go compares real processes with them.
package values

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]harness.Program{"actor": actor.Program})
}
