// Package mount tests the behavior that the README promises, using shell commands on real mounts.
package mount

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m, programs) }
