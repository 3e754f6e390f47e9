// Package process tests the lockfs daemon when it knows little about the processes that use its
// mounts, because they are in another PID namespace or have passed their locks on to other
// processes.
package process

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }
