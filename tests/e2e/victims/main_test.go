// Package victims tests whom the default fence terminates when a lock is lost, and whom it spares.
//
//	generator ──► program ──► model and rules ──► predicted victims
//	                 │                                   │ compare
//	                 └──────► real processes ──► loss ──► dead processes
//
// rules_test.go states the rules of the manual's fencing.md, and must not follow the daemon's code.
// ordinary_test.go checks the same rules with shells, editors and other real programs.
package victims

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }
