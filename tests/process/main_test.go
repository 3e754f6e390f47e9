// Package process tests the lockfs program when it knows little about the processes that use its
// mounts: they are in another PID namespace, or their locks were inherited by others.
package process

import (
	"testing"

	"github.com/lockfs/lockfs/tests/harness"
)

func TestMain(m *testing.M) {
	harness.EnterMountNamespace()
	harness.Main(m, nil)
}
