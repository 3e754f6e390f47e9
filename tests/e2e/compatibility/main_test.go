// Package compatibility tests that ordinary programs work as they did with earlier releases. It
// generates short shell scripts, and runs each on a mount of a release and on a mount of this
// build. Both must give the same output, exit codes, final contents and inotify events, unless
// intended_test.go lists the difference.
//
// The test needs no model of lockfs, so it cannot share a mistake in the rules. A local disk is not
// the judge either: `{ cat F; echo x; } >F` loses data there, but works on a mount.
package compatibility

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }
